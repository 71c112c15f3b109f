package bundle

// Serve is the root unit's loop.
var Serve = serve

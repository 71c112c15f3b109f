// Package windows implements host.Host with the service control manager, the registry and the Event Log.
// test/packages tests it under Wine.
package windows

package ui

// countUnread is the ioctl FIONREAD, which returns how many bytes wait in a pipe.
const countUnread = 0x4004667f

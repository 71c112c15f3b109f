// Package terms has the values and rules that package executor shares with the rest of the program.
// The executor is the code that runs as root. It imports this small package instead of the packages for the fleet's
// state and the protocol. So a security audit of the executor can leave those packages out.
package terms

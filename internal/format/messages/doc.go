// Package messages has the requests and reports that the executor shares with the leader and pacectl.
// Package api carries them between machines, and so needs none of the executor's code.
package messages

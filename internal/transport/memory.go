package transport

import (
	"sync"
	"sync/atomic"
)

// keyMemory holds the totals of one key. It lasts until the key's last handler returns, so reconnecting resets nothing.
type keyMemory struct {
	total, requests atomic.Int64
	sessions        int
}

// openAccounts ties a new session to its key's totals. The caller holds mu.
func (h *Hub) openAccounts(s *Session) {
	k := h.memory[s.peer]
	if k == nil {
		k = &keyMemory{}
		h.memory[s.peer] = k
	}
	k.sessions++
	s.gate.memory.total, s.gate.requests.total = &k.total, &k.requests
}

// closeAccounts undoes openAccounts. The caller holds mu.
func (h *Hub) closeAccounts(s *Session) {
	s.gate.memory.close()
	s.gate.requests.close()
	k := h.memory[s.peer]
	if k.sessions--; k.sessions == 0 {
		delete(h.memory, s.peer)
	}
}

// memoryAccount counts the bytes that one session's peer makes this node hold.
// All sessions of a key share one total, so more sessions do not raise the limit. The zero value counts nothing.
type memoryAccount struct {
	mu    sync.Mutex
	total *atomic.Int64 // of the key; nil once the session has ended
	held  int64         // this session's part of total
}

// reserve counts n more bytes, unless the key's total would exceed limit.
func (a *memoryAccount) reserve(n, limit int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.total == nil || n == 0 {
		return true
	}
	for {
		was := a.total.Load()
		if was+n > limit {
			return false
		}
		if a.total.CompareAndSwap(was, was+n) {
			a.held += n
			return true
		}
	}
}

func (a *memoryAccount) release(n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.total != nil {
		a.total.Add(-n)
		a.held -= n
	}
}

// close releases everything that the session still holds.
func (a *memoryAccount) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.total.Add(-a.held)
	a.total = nil
}

package api

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"sync"

	"github.com/latchkey-db/latchkey/auth"
)

// maxVerified bounds the cache to about 10 MiB. Its entries have a fixed size.
const maxVerified = 1 << 16

type digest = [sha256.Size]byte

// verifiedPasswords caches the password that matched each stored bcrypt hash, as an HMAC whose key never leaves the
// process. Changing a password changes the stored hash, so entries need no invalidation. The zero value is ready for use.
type verifiedPasswords struct {
	keyed sync.Once
	key   [32]byte

	// mu protects entries, which is indexed by credential.account.
	mu      sync.Mutex
	entries map[digest]verifiedPassword
}

type verifiedPassword struct {
	mac digest
	// guessed is set by a wrong password, and cleared when the user's next login gets a slot of the CPU budget.
	guessed bool
}

// credential describes a login attempt. account is a digest of the user's bcrypt hash, and mac an HMAC of the offered password.
type credential struct{ account, mac digest }

func (v *verifiedPasswords) credential(u *auth.User, password string) credential {
	v.keyed.Do(func() { _, _ = rand.Read(v.key[:]) }) // never fails
	account, mac := sha256.Sum256(u.Hash), hmac.New(sha256.New, v.key[:])
	mac.Write(account[:])
	mac.Write([]byte(password))
	return credential{account, digest(mac.Sum(nil))}
}

// matchAtOnce checks the cache before a login queues for the CPU budget. After one wrong password, it returns false until a login
// of that user gets a CPU slot. Otherwise a client could guess passwords without bcrypt's cost, by cancelling each queued login.
func (v *verifiedPasswords) matchAtOnce(c credential) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e, ok := v.entries[c.account]
	if ok && !hmac.Equal(e.mac[:], c.mac[:]) {
		e.guessed = true
		v.entries[c.account] = e
	}
	return ok && !e.guessed
}

// match reports whether a credential has been verified. If not, the caller must compute the hash.
func (v *verifiedPasswords) match(c credential) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e, ok := v.entries[c.account]
	if e.guessed {
		v.entries[c.account] = verifiedPassword{mac: e.mac}
	}
	return ok && hmac.Equal(e.mac[:], c.mac[:])
}

// add stores a verified credential. A full cache drops a random entry.
func (v *verifiedPasswords) add(c credential) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.entries == nil {
		v.entries = make(map[digest]verifiedPassword)
	}
	for account := range v.entries {
		if len(v.entries) < maxVerified {
			break
		}
		delete(v.entries, account)
	}
	v.entries[c.account] = verifiedPassword{mac: c.mac}
}

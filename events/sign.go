package events

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// HeaderSignature is the header that proves that the engine wrote a task message.
// Its value is "<index>.<size>.<signature>.<path>", where the signature and the
// comma-separated path elements are in base64.
const HeaderSignature = "Penstock-Signature"

// SignGroup signs a group of message bodies with one signature over the root of
// their Merkle tree. It returns the value of HeaderSignature for each body. The
// signing cost does not depend on the size of the group.
func SignGroup(key ed25519.PrivateKey, bodies [][]byte) []string {
	if len(bodies) == 0 {
		return nil
	}
	level := make([][32]byte, len(bodies))
	for i, b := range bodies {
		level[i] = leafHash(b)
	}
	levels := [][][32]byte{level}
	for len(level) > 1 {
		next := make([][32]byte, 0, (len(level)+1)/2)
		for i := 0; i < len(level); i += 2 {
			if i+1 == len(level) {
				next = append(next, level[i])
			} else {
				next = append(next, nodeHash(level[i], level[i+1]))
			}
		}
		level = next
		levels = append(levels, level)
	}
	sig := encodeBase64(ed25519.Sign(key, rootMessage(level[0], len(bodies))))
	out := make([]string, len(bodies))
	var b []byte
	for i := range bodies {
		b = strconv.AppendInt(b[:0], int64(i), 10)
		b = append(b, '.')
		b = strconv.AppendInt(b, int64(len(bodies)), 10)
		b = append(b, '.')
		b = append(b, sig...)
		out[i] = string(appendMerklePath(append(b, '.'), levels, i))
	}
	return out
}

// appendMerklePath appends the comma-separated sibling hashes on the path from body
// i to the root.
func appendMerklePath(b []byte, levels [][][32]byte, i int) []byte {
	first := true
	for _, level := range levels[:len(levels)-1] {
		if sibling := i ^ 1; sibling < len(level) {
			if !first {
				b = append(b, ',')
			}
			first = false
			b = base64.RawStdEncoding.AppendEncode(b, level[sibling][:])
		}
		i /= 2
	}
	return b
}

// VerifySigned returns an error unless header, the value of HeaderSignature, proves
// that one of keys signed body. Pass several keys during key rotation.
func VerifySigned(keys []ed25519.PublicKey, body []byte, header string) error {
	return NewVerifier(keys).Verify(body, header)
}

// Verifier verifies task signatures against a set of keys. It caches recent groups,
// so a group's signature is checked once and its other messages cost only a few
// hashes. It is safe for concurrent use.
type Verifier struct {
	keys []ed25519.PublicKey

	mu            sync.Mutex
	verifiedRoots [verifiedRootCacheSize]signedRoot // ring buffer
	nextSlot      int
}

// signedRoot is the Merkle root of a group and its verified signature.
type signedRoot struct {
	root [32]byte
	size int
	sig  string
}

const verifiedRootCacheSize = 64

// NewVerifier returns a Verifier for keys. Without keys, it rejects every message.
func NewVerifier(keys []ed25519.PublicKey) *Verifier { return &Verifier{keys: keys} }

// Keys returns the number of keys that the Verifier accepts.
func (v *Verifier) Keys() int { return len(v.keys) }

// ErrUnknownKey means that a message has a signature, but not from any of the
// Verifier's keys.
var ErrUnknownKey = errors.New("the message was not signed by the engine's key")

// Verify returns an error unless header, the value of HeaderSignature, proves that
// one of the keys signed body. The error is ErrUnknownKey if another key may have
// signed it.
func (v *Verifier) Verify(body []byte, header string) error {
	parts := strings.SplitN(header, ".", 4)
	if len(parts) != 4 {
		return errors.New("the message has no engine signature")
	}
	index, err1 := strconv.Atoi(parts[0])
	size, err2 := strconv.Atoi(parts[1])
	sig, err3 := base64.RawStdEncoding.DecodeString(parts[2])
	if err := errors.Join(err1, err2, err3); err != nil || index < 0 || index >= size {
		return errors.New("the signature header is malformed")
	}
	root, err := merkleRoot(leafHash(body), index, size, parts[3])
	if err != nil {
		return err
	}
	group := signedRoot{root, size, string(sig)}
	if v.isCached(group) {
		return nil
	}
	for _, k := range v.keys {
		if ed25519.Verify(k, rootMessage(root, size), sig) {
			v.addToCache(group)
			return nil
		}
	}
	return ErrUnknownKey
}

func (v *Verifier) isCached(g signedRoot) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Contains(v.verifiedRoots[:], g)
}

func (v *Verifier) addToCache(g signedRoot) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.verifiedRoots[v.nextSlot] = g
	v.nextSlot = (v.nextSlot + 1) % len(v.verifiedRoots)
}

// merkleRoot computes the root of a tree with size leaves from the hash and path of
// the leaf at index.
func merkleRoot(h [32]byte, index, size int, path string) ([32]byte, error) {
	bad := errors.New("the signature's Merkle path does not match its tree")
	var siblings []string
	if path != "" {
		siblings = strings.Split(path, ",")
	}
	for size > 1 {
		if index^1 < size {
			if len(siblings) == 0 {
				return h, bad
			}
			p, err := base64.RawStdEncoding.DecodeString(siblings[0])
			if err != nil || len(p) != len(h) {
				return h, bad
			}
			siblings = siblings[1:]
			if index%2 == 0 {
				h = nodeHash(h, [32]byte(p))
			} else {
				h = nodeHash([32]byte(p), h)
			}
		}
		index, size = index/2, (size+1)/2
	}
	if len(siblings) > 0 {
		return h, bad
	}
	return h, nil
}

func encodeBase64(p []byte) string { return base64.RawStdEncoding.EncodeToString(p) }

// leafHash hashes a message body. The distinct prefixes of leaves, nodes and root
// messages provide domain separation, including from anything else that the key may
// sign.
func leafHash(b []byte) [32]byte { return sha256.Sum256(append([]byte{0}, b...)) }

func nodeHash(l, r [32]byte) [32]byte {
	var b [1 + 2*sha256.Size]byte
	b[0] = 1
	copy(b[1:], l[:])
	copy(b[1+sha256.Size:], r[:])
	return sha256.Sum256(b[:])
}

func rootMessage(root [32]byte, size int) []byte {
	return fmt.Appendf(nil, "penstock task group\n%d\n%x\n", size, root)
}

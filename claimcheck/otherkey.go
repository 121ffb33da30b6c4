package claimcheck

import (
	"context"
	"slices"
)

// OtherKeyOwner returns the channel named in a claim header whose signing key is unknown. The header cannot be verified, so it gives no
// access to the payload.
func (r *Checkroom) OtherKeyOwner(header string) (owner string, ok bool) {
	c, ok := r.keys.ofOtherKey(header)
	return c.Owner, ok
}

// RenewOfOtherKey keeps a payload from expiring while the key that signed its header is missing, in case the key is restored. The header
// cannot be verified, but a forged one could only delay a deletion.
func (r *Checkroom) RenewOfOtherKey(ctx context.Context, header string) error {
	c, ok := r.keys.ofOtherKey(header)
	if !ok || r.storage.Load().stores[c.Store] == nil {
		return nil
	}
	_, err := r.Carry(ctx, c, c.Owner)
	return err
}

// ofOtherKey decodes, unverified, a claim header that was signed with a key we do not have. It returns false for any other header.
func (k *Keys) ofOtherKey(header string) (Claim, bool) {
	signed, err := decode(header)
	end := len(signed) - forHeader.mac - keyIDSize
	if err != nil || end < 0 {
		return Claim{}, false
	}
	id := string(signed[end : end+keyIDSize])
	if slices.ContainsFunc(*k.keys.Load(), func(key signingKey) bool { return string(key.id[:]) == id }) {
		return Claim{}, false
	}
	c, err := parseMessage(signed[:end])
	return c, err == nil && c.validate() == nil
}

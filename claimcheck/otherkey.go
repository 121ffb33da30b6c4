package claimcheck

import (
	"context"
	"slices"
)

// OtherKeyOwner returns the owner stated in a claim header that was signed with an unknown key. Such a header cannot be verified,
// so it gives no access to its payload.
func (r *Checkroom) OtherKeyOwner(header string) (owner string, ok bool) {
	c, ok := r.keys.ofOtherKey(header)
	return c.Owner, ok
}

// RenewOfOtherKey extends the life of a payload whose header was signed with an unknown key, so that the payload still exists
// when the key is restored. Trusting the unverified header is safe, because a forged header can only delay a deletion.
func (r *Checkroom) RenewOfOtherKey(ctx context.Context, header string) error {
	c, ok := r.keys.ofOtherKey(header)
	if !ok || r.storage.Load().stores[c.Store] == nil {
		return nil
	}
	_, err := r.Carry(ctx, c, c.Owner)
	return err
}

// ofOtherKey decodes a well-formed header that has an unknown key id, without verifying it.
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

package claimcheck

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
)

// LinkPath is the path prefix of links on the server of Checkroom.Handler.
const LinkPath = "/claims/"

// Creating a download link writes a marker object that delays the payload's deletion. The marker's expiry is rounded up to a multiple of
// linkGrid, so that links that expire at about the same time need only one marker.
const linkGrid = 15 * time.Minute

// Link returns a URL path that grants read access to one payload for ttl. The caller prepends the server's address. The payload
// is kept until the link expires, even if its records are acked.
//
// The path is signed. Because it is sent with every call to a step, it contains only the fields needed to serve the payload:
//
//	/claims/ base64url( version | store | object | content type | size | Blocks | expiry | key id | HMAC-SHA256, 16 bytes )
func (r *Checkroom) Link(ctx context.Context, c Claim, ttl time.Duration) (string, error) {
	if err := c.validate(); err != nil {
		return "", fmt.Errorf("link to payload: %w", err)
	}
	expires := wholeSeconds(r.now().Add(ttl))
	until := expires.Truncate(linkGrid).Add(linkGrid)
	k, _ := parsePayload(c.Object)
	if name := k.marker(links, until); !r.linked.has(c.Store + " " + name) {
		if err := r.putMarker(ctx, &c, links, until); err != nil {
			r.notify.Failed(OpRenew, err)
			return "", fmt.Errorf("link to payload of %s: %w", c.Owner, err)
		}
		r.linked.add(c.Store + " " + name)
	}
	return r.SignLink(c, expires), nil
}

// SignLink is like Link, but does no I/O, so the caller must keep the payload from expiring. c must come from this Checkroom.
func (r *Checkroom) SignLink(c Claim, expires time.Time) string {
	k, _ := parsePayload(c.Object)
	return LinkPath + urlText.EncodeToString(r.keys.sign(forLink, appendLink(nil, &c, k, wholeSeconds(expires))))
}

// ParseLink parses a path returned by Link, or fails with ErrSignature or ErrExpired. Use the returned Claim only with OpenRanges, because
// it is incomplete: it has no SHA256, and its Owner is only a namespace.
func (r *Checkroom) ParseLink(path string) (Claim, time.Time, error) {
	token, ok := strings.CutPrefix(path, LinkPath)
	if !ok {
		return Claim{}, time.Time{}, ErrSignature
	}
	signed, err := decode(token)
	if err != nil {
		return Claim{}, time.Time{}, err
	}
	message, ok := r.keys.verify(forLink, signed)
	if !ok {
		return Claim{}, time.Time{}, ErrSignature
	}
	c, expires, err := parseLink(message)
	if err != nil {
		return Claim{}, time.Time{}, fmt.Errorf("%w: of another version", ErrSignature)
	}
	if r.now().After(expires) {
		return Claim{}, time.Time{}, fmt.Errorf("%w at %s", ErrExpired, expires.Format(time.RFC3339))
	}
	return c, expires, nil
}

// linkVersion is the first byte of a link's token.
const linkVersion = 2

// appendLink appends the encoded fields of a link for claim c to b. k is the key of c's object.
func appendLink(b []byte, c *Claim, k key, expires time.Time) []byte {
	b = append(b, linkVersion)
	b = appendText(appendText(b, c.Store), k.namespace)
	b, _ = hex.AppendDecode(b, []byte(k.random)) // parseKey has checked that k.random is hexadecimal
	b = binary.AppendUvarint(b, uint64(k.expires.Unix()))
	b = appendText(b, c.ContentType)
	b = binary.AppendUvarint(b, uint64(c.Size))
	b = append(b, c.Blocks[:]...)
	return binary.AppendUvarint(b, uint64(expires.Unix()))
}

// parseLink decodes the output of appendLink.
func parseLink(b []byte) (c Claim, expires time.Time, err error) {
	if len(b) == 0 || b[0] != linkVersion {
		return Claim{}, time.Time{}, errFormat
	}
	d := decoder{b: b[1:]}
	c.Store, c.Owner = d.text(), d.text()
	k := key{namespace: c.Owner}
	var random [randSize]byte
	d.bytes(random[:])
	k.random, k.expires = hex.EncodeToString(random[:]), d.time()
	c.Object, c.Expires = k.payload(), k.expires
	c.ContentType = d.text()
	c.Size = d.number()
	d.bytes(c.Blocks[:])
	expires = d.time()
	if d.bad || len(d.b) != 0 {
		return Claim{}, time.Time{}, errFormat
	}
	return c, expires, c.validateLocation()
}

package waits

import "bytes"

// maskedPiece is the length from which a piece of a link's token is masked. No word of an error is so long and in the token
// by chance.
const maskedPiece = 8

// Mask returns a step's error without the token of its link, since viewers of events read errors and must not be able
// to answer. It masks pieces too: the error may be cut off within the token, or have it wrapped over lines.
func (u LinkURL) Mask(text []byte) []byte {
	token := []byte(u.token)
	masked := make([]byte, 0, len(text))
	for len(text) > 0 {
		n := 0
		for n < len(text) && bytes.Contains(token, text[:n+1]) {
			n++
		}
		if n >= maskedPiece {
			masked, text = append(masked, "xxxxx"...), text[n:]
		} else {
			masked, text = append(masked, text[0]), text[1:]
		}
	}
	return masked
}

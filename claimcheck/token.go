package claimcheck

// tokenVersion differs from linkVersion, so that a token cannot pass for a link, which is signed with the same key.
const tokenVersion = 't'

// Token signs text with the key for links, and encodes it for use in a URL path. The text is not encrypted.
func (r *Checkroom) Token(text string) string {
	return urlText.EncodeToString(r.keys.sign(forLink, append([]byte{tokenVersion}, text...)))
}

// ParseToken returns the text of a Token. The error wraps ErrSignature.
func (r *Checkroom) ParseToken(token string) (string, error) {
	signed, err := decode(token)
	if err != nil {
		return "", err
	}
	message, ok := r.keys.verify(forLink, signed)
	if !ok || len(message) == 0 || message[0] != tokenVersion {
		return "", ErrSignature
	}
	return string(message[1:]), nil
}

package claimcheck

// tokenVersion is a token's first byte. Tokens and download links share a signing key, so this byte must differ from linkVersion.
const tokenVersion = 't'

// Token returns text in a signed form that fits in a URL path. It uses the same key as download links. The text is not encrypted.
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

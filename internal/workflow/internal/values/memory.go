package values

import (
	"bytes"
	"strings"
)

// The "size" of data, which MaxData limits, is close to its length as JSON. Its memory can be far larger: {"":0} takes 400 bytes.
// The functions below are upper estimates of the memory that Go allocates.

func keyBytes(length int) int  { return length + length/4 + 8 }
func textBytes(length int) int { return 16 + keyBytes(length) }
func ListBytes(items int) int  { return 24 + ItemBytes*items }

func ObjectBytes(members int) int {
	const empty, small = 48, 288
	switch {
	case members == 0:
		return empty
	case members <= 8:
		return empty + small
	}
	return empty + MemberBytes*members
}

// SurveyJSON estimates the node count and memory that text would have once decoded. It does not validate the JSON.
func SurveyJSON(text []byte) (e Extent) {
	var open [MaxDepth + 1]int // member count so far of each enclosing object
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; c {
		case ' ', '\t', '\r', '\n', ']', ',':
		case '[':
			e.Nodes, e.Memory = e.Nodes+1, e.Memory+ListBytes(2)
		case '{':
			e.Nodes, e.Memory = e.Nodes+1, e.Memory+ObjectBytes(0)+2*ItemBytes
			depth++
			open[min(depth, MaxDepth)] = 0
		case '}':
			depth = max(depth-1, 0)
		case ':': // the previous string was a key, so count the key and its value as one member, not as two list items
			members := &open[min(depth, MaxDepth)]
			*members++
			e.Nodes, e.Memory = e.Nodes-1, e.Memory+ObjectBytes(*members)-ObjectBytes(*members-1)-16-4*ItemBytes
		default:
			length := TokenLength(text[i:])
			e.Nodes, e.Memory, i = e.Nodes+1, e.Memory+textBytes(length)+2*ItemBytes, i+length-1
		}
	}
	return e
}

// TokenLength returns the length of the string, number or word at the beginning of a text.
func TokenLength(text []byte) (length int) {
	if text[0] != '"' {
		for length = 1; length < len(text) && strings.IndexByte(",]}[{:\" \t\r\n", text[length]) < 0; {
			length++
		}
		return length
	}
	for length = 1; ; {
		quote := bytes.IndexByte(text[length:], '"')
		if quote < 0 {
			return len(text)
		}
		inner := text[length : length+quote]
		if length += quote + 1; (len(inner)-len(bytes.TrimRight(inner, `\`)))%2 == 0 {
			return length
		}
	}
}

// MemoryOf estimates the bytes that an input, a response or a saved run uses once decoded. The encoded text is not counted.
func MemoryOf(text []byte) int {
	// JSON with too many values is rejected before decoding, so the decoded values never need more memory than this.
	const maxMemory = MaxData / NodeSize * 352
	return max(min(SurveyJSON(text).Memory, maxMemory+len(text)), 2*len(text))
}

// Sizes in memory, in bytes.
const (
	ItemBytes   = 16
	MemberBytes = 88
)

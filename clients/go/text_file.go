package quorate

import (
	"bytes"
	"fmt"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// readText returns the text of a file in UTF-8, or in UTF-16 with a byte order mark, as UTF-8 without the mark.
func readText(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	// The decoder reports no invalid bytes: it keeps them or replaces them, and both read as RuneError.
	if err != nil || (!utf8.Valid(content) && bytes.ContainsRune(text, utf8.RuneError)) {
		return nil, fmt.Errorf("%s is neither UTF-8 nor UTF-16 with a byte order mark", path)
	}
	return text, nil
}

package quorate

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
)

const defaultHost, defaultPort = "127.0.0.1", "2379"

var errMalformedSeed = errors.New("is not HOST, HOST:PORT or [IPV6]:PORT")

func asksForPlaintext(seeds []string) bool {
	return strings.Contains(strings.ToLower(strings.Join(seeds, ",")), "http://")
}

// parseSeeds returns each replica as HOST:PORT, as the Rust and Python clients do. A seed may itself be a list.
func parseSeeds(seeds []string, hasTLS bool) (addresses []string, _ error) {
	isSeparator := func(c rune) bool { return c == ',' || c == ';' || unicode.IsSpace(c) }
	for _, entry := range strings.FieldsFunc(strings.Join(seeds, ","), isSeparator) {
		address, err := parseSeed(entry, hasTLS)
		if err != nil {
			return nil, fmt.Errorf("the seed %q %w", entry, err)
		}
		addresses = append(addresses, address)
	}
	if len(addresses) == 0 {
		return nil, errors.New("no seed is given")
	}
	return addresses, nil
}

func parseSeed(entry string, hasTLS bool) (string, error) {
	address := strings.TrimSuffix(entry, "/")
	switch scheme, rest, hasScheme := strings.Cut(address, "://"); {
	case !hasScheme:
	case hasTLS && !strings.EqualFold(scheme, "https"):
		return "", errors.New("needs https:// or no scheme, because the client has TLS")
	case !hasTLS && !strings.EqualFold(scheme, "http"):
		return "", errors.New("needs http:// or no scheme, because the client has no TLS")
	case strings.Contains(rest, "/"):
		return "", errMalformedSeed
	default:
		address = rest
	}
	host, port := address, defaultPort
	if colon := strings.LastIndex(address, ":"); colon >= 0 && !strings.HasSuffix(address, "]") {
		host, port = address[:colon], address[colon+1:]
	}
	// An address such as ::1:2379 may end in a port, and is rejected below.
	if isIPv6(address) && !(isIPv6(host) && strings.Trim(port, "0123456789") == "") {
		host, port = "["+address+"]", defaultPort
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || strings.Contains(host, ":") && !(strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]")) {
		return "", errMalformedSeed
	}
	return fmt.Sprintf("%s:%d", cmp.Or(host, defaultHost), number), nil
}

func isIPv6(text string) bool {
	withoutZone, _, _ := strings.Cut(text, "%")
	address, err := netip.ParseAddr(withoutZone)
	return err == nil && address.Is6()
}

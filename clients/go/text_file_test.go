package quorate

import (
	"strings"
	"testing"
)

func TestPasswordFilesInEachEncoding(t *testing.T) {
	config := Config{User: "root", PasswordFile: passwordFile(t)}
	for content, want := range map[string]string{
		"a":                                 "a",
		" pä\ufffd \n":                      " pä\ufffd ",
		"\ufeffpä\r\n":                      "pä",
		"\xff\xfep\x00\xe4\x00\r\x00\n\x00": "pä",
		"\xfe\xff\x00p\x00\xe4":             "pä",
	} {
		write(t, config.PasswordFile, content)
		got, err := config.password()
		equal(t, err, nil)
		equal(t, got, want)
	}
	for _, content := range []string{"p\xe4", "\ufeffp\xe4", "\xff\xfep\x00a", "\xfe\xff\xd8\x00\x00a"} {
		write(t, config.PasswordFile, content)
		_, err := config.password()
		if err == nil || !strings.HasPrefix(err.Error(), config.PasswordFile+" is neither UTF-8") {
			t.Errorf("%q: %v", content, err)
		}
	}
}

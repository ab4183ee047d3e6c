package quorate

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"google.golang.org/grpc"
)

// Config describes how to reach a cluster.
type Config struct {
	// Seeds are the addresses of some replicas, as HOST, HOST:PORT, a URL, or a list of them as in QUORATE_SEEDS.
	// The connection finds the others.
	Seeds []string
	// If TLS is nil, a built-in login such as quorate-worker derives its TLS from the password, unless a seed has http://.
	// Other connections are then plain TCP. The RootCAs cannot change; [NewConnFromEnv] follows a CA file instead.
	TLS *tls.Config
	// User logs in with Password, or with the content of PasswordFile. A connection follows that file within seconds of
	// the cluster accepting its new password. If it has logged in before and its password is rejected, its calls and
	// workers wait for the right one.
	User, Password, PasswordFile string
	// RequestIDs gives each unary call to your own services a request id, so that it is resent even if its outcome is
	// unknown. A handler that has committed does not run again, but what it does outside Quorate must be safe to repeat.
	// A handler that uses Call::transact_resumable does run again, to finish the steps after its commit.
	RequestIDs bool
	// DialOptions apply to the connection to each replica.
	DialOptions []grpc.DialOption
}

// NewConnFromEnv is like [NewConn], but takes what the configuration leaves unset from the variables of the command line:
// QUORATE_SEEDS, QUORATE_TLS_CA, QUORATE_TLS_CERT, QUORATE_TLS_KEY, QUORATE_USER and QUORATE_PASSWORD_FILE.
// The TLS files are read for each connection, so a new certificate or CA needs no restart.
func NewConnFromEnv(config Config) (*Conn, error) {
	if len(config.Seeds) == 0 {
		seeds := os.Getenv("QUORATE_SEEDS")
		if seeds == "" {
			return nil, errors.New("set QUORATE_SEEDS to the addresses of the replicas, separated by commas")
		}
		config.Seeds = []string{seeds}
	}
	if config.User+config.Password+config.PasswordFile == "" {
		config.User, config.Password, _ = strings.Cut(os.Getenv("QUORATE_USER"), ":")
		config.PasswordFile = os.Getenv("QUORATE_PASSWORD_FILE")
	}
	files := tlsFiles{os.Getenv("QUORATE_TLS_CA"), os.Getenv("QUORATE_TLS_CERT"), os.Getenv("QUORATE_TLS_KEY")}
	if config.TLS != nil || files == (tlsFiles{}) {
		return NewConn(config)
	}
	transport, err := files.load()
	if err != nil {
		return nil, err
	}
	return newConn(config, reloadingCredentials{transport, files})
}

// A secret, a built-in password or a whole login, in letters and digits or in base64.
var misplacedPassword = regexp.MustCompile(`(^|:|\s)([0-9A-Za-z]{32,}|[0-9A-Za-z+/]{32,}=+)\s*$`)

var errMisplacedPassword = errors.New("cannot read the password file, whose name looks like a password and is not shown")

func (c Config) isBuiltIn() bool {
	return c.User == "quorate-worker" || c.User == "quorate-operator" || c.User == "quorate-viewer"
}

var (
	almostBuiltInUser = regexp.MustCompile(`(?i)^\s*(quorate.*|worker|operator|viewer)\s*$`)
	builtInPassword   = regexp.MustCompile(`^[0-9a-f]{64}$`)

	errMistypedBuiltIn = errors.New("this looks like a built-in password, and would travel in the clear; the built-in users are quorate-worker, " +
		"quorate-operator and quorate-viewer, and a stored user needs the cluster's CA")
)

// isMistypedBuiltIn is true for what looks like a built-in password with a name such as worker or quorate_worker.
func isMistypedBuiltIn(user, password string) bool {
	return almostBuiltInUser.MatchString(user) && builtInPassword.MatchString(password)
}

// rejection says that the cluster does not accept the password, and what to do.
func (c Config) rejection() string {
	remedy := "a stored user needs its current password, and authentication must be on"
	if c.isBuiltIn() {
		remedy = "use what `quorate secret password " + strings.TrimPrefix(c.User, "quorate-") + "` prints for this cluster's secret"
	}
	return fmt.Sprintf("cannot log in as %q: wrong user name or password; %s", c.User, remedy)
}

// password returns the current password, which is empty without a user.
func (c Config) password() (string, error) {
	switch {
	case c.User+c.Password+c.PasswordFile == "":
		return "", nil
	case c.User == "" || (c.Password == "") == (c.PasswordFile == ""):
		return "", errors.New("a login needs a user, and either a password or a password file")
	case c.Password != "":
		return c.Password, nil
	}
	content, err := readText(c.PasswordFile)
	if err != nil && misplacedPassword.MatchString(c.PasswordFile) {
		return "", errMisplacedPassword
	}
	return strings.TrimRight(string(content), "\r\n"), err
}

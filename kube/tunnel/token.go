package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/client-go/rest"
)

// tokenSeconds is the lifetime of a token created for one command. It is long enough for the longest request to a dispatcher.
const tokenSeconds = 3600

// token returns the bearer token to send to dispatchers. If *account names a ServiceAccount, it creates a token for that account. Otherwise
// it returns the user's own token. If the kubeconfig has none, it falls back to the ServiceAccount that the user last named for this
// namespace, and sets *account to that name.
func (c *cluster) token(ctx context.Context, namespace string, account *string) (string, error) {
	own, err := tokenSentBy(ctx, c.Config)
	named := *account != ""
	switch {
	case named && (err != nil || own != ""):
		return c.tokenOf(ctx, namespace, *account)
	case err != nil || own != "":
		return own, err
	}
	last := c.lastAccount(namespace)
	if !named {
		name, err := os.ReadFile(last)
		if err != nil {
			return "", fmt.Errorf("your kubeconfig has a certificate and no token, and dispatchers can check tokens alone.\n"+
				"Name a ServiceAccount to act as, once:  --service-account NAME\n"+
				"\"kubectl -n %s create serviceaccount NAME\" makes one; bind it the ClusterRole view, or edit", namespace)
		}
		*account = string(name)
	}
	made, err := c.tokenOf(ctx, namespace, *account)
	switch {
	case err != nil && !named:
		return "", fmt.Errorf("%w.\nIt was named last: --service-account NAME names another one", err)
	case err == nil && named && last != "" && os.MkdirAll(filepath.Dir(last), 0o700) == nil:
		_ = os.WriteFile(last, []byte(*account), 0o600) // on failure, the user must name the account again
	}
	return made, err
}

// lastAccount returns the path of the file that remembers the last ServiceAccount named for a namespace, or ""
// if the user has no configuration folder.
func (c *cluster) lastAccount(namespace string) string {
	dir, err := os.UserConfigDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "sidestep", "service-accounts", url.QueryEscape(c.Base+" "+namespace))
}

func (c *cluster) tokenOf(ctx context.Context, namespace, account string) (string, error) {
	seconds := int64(tokenSeconds)
	request := authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: &seconds}}
	path := "/api/v1/namespaces/" + url.PathEscape(namespace) + "/serviceaccounts/" + url.PathEscape(account) + "/token"
	if err := c.Call(ctx, http.MethodPost, path, &request, &request); err != nil {
		return "", fmt.Errorf("make a token of ServiceAccount %s/%s: %w", namespace, account, err)
	}
	return request.Status.Token, nil
}

// errCaught aborts the dummy request of tokenSentBy once its bearer token has been captured.
var errCaught = errors.New("seen")

type tokenCatcher struct{ authorization string }

func (s *tokenCatcher) RoundTrip(r *http.Request) (*http.Response, error) {
	s.authorization = r.Header.Get("Authorization")
	return nil, errCaught
}

// tokenSentBy returns the bearer token that config adds to requests, whether it comes from a file or a credential plugin. It
// sends no request.
func tokenSentBy(ctx context.Context, config *rest.Config) (string, error) {
	see := new(tokenCatcher)
	through, err := rest.HTTPWrappersForConfig(config, see)
	if err != nil {
		return "", fmt.Errorf("find your token: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://kubernetes.invalid/", http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := through.RoundTrip(req)
	if resp != nil {
		resp.Body.Close()
	}
	if err != nil && !errors.Is(err, errCaught) {
		return "", fmt.Errorf("find your token: %w", err)
	}
	token, _ := strings.CutPrefix(see.authorization, "Bearer ")
	return token, nil
}

package e2etest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// commandRole is the Role in the system namespace that users of the kubectl plugin need.
const commandRole = "sidestep-command"

// operator runs plugin commands with its own kubeconfig, as a user who may edit only the test's namespace.
type operator struct {
	*scene
	program, kubeconfig string
}

func (s *scene) operator() *operator {
	s.t.Helper()
	s.account("operator", "edit")
	bindings := s.kube.RbacV1().RoleBindings(system)
	bound, err := bindings.Create(s.ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: s.ns},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: s.ns, Name: "operator"}},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: commandRole},
	}, metav1.CreateOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		if err := bindings.Delete(s.ctx, bound.Name, metav1.DeleteOptions{}); err != nil && !s.disposable {
			s.t.Error(err)
		}
	})
	return &operator{s, plugin(s.t), s.kubeconfig("operator")}
}

// kubeconfig writes a kubeconfig for a ServiceAccount, with the test's namespace as the default.
func (s *scene) kubeconfig(account string) string {
	s.t.Helper()
	conf, err := ctrl.GetConfig()
	if err == nil {
		err = rest.LoadTLSFiles(conf)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	c := clientcmdapi.NewConfig()
	c.Clusters["here"] = &clientcmdapi.Cluster{
		Server: conf.Host, CertificateAuthorityData: conf.CAData, InsecureSkipTLSVerify: conf.Insecure, TLSServerName: conf.ServerName,
	}
	c.AuthInfos[account] = &clientcmdapi.AuthInfo{Token: s.token(account)}
	c.Contexts["here"] = &clientcmdapi.Context{Cluster: "here", AuthInfo: account, Namespace: s.ns}
	c.CurrentContext = "here"
	file := filepath.Join(s.t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*c, file); err != nil {
		s.t.Fatal(err)
	}
	return file
}

func (o *operator) command(line string) *exec.Cmd {
	c := exec.CommandContext(o.ctx, o.program, strings.Fields(line)...)
	c.Env = append(os.Environ(), "KUBECONFIG="+o.kubeconfig)
	return c
}

// types runs "kubectl sidestep" with the arguments in line, and returns its standard output.
func (o *operator) types(line string) (string, error) {
	c := o.command(line)
	var notes strings.Builder // stderr, which includes warnings about unreachable dispatchers
	c.Stderr = &notes
	out, err := c.Output()
	if err != nil {
		return string(out), fmt.Errorf("kubectl sidestep %s: %w\n%s%s", line, err, out, &notes)
	}
	return string(out), nil
}

func (o *operator) must(line string) {
	o.t.Helper()
	if _, err := o.types(line); err != nil {
		o.t.Fatal(err)
	}
}

// step returns a step's status as the "flows" command reports it.
func (o *operator) step(flowAndStep string) (s adminapi.Step, err error) {
	out, err := o.types("flows -o json " + flowAndStep)
	if err == nil {
		err = json.Unmarshal([]byte(out), &s)
	}
	return s, err
}

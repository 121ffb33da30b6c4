package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"knative.dev/pkg/network"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/kube/secrets"
)

// rollback converts the installation so that releases before 0.1 can run it. It runs in the controller's pod, and writes the
// stored dead letters to stdout.
func rollback(ctx context.Context, o options, stdout, stderr io.Writer) error {
	return besideController(ctx, o, func(system *reconcile.System) error {
		r := &reconcile.Rollback{
			System: system, Letters: stdout, Progress: stderr,
			ClusterDomain: network.GetClusterDomainName(), Dispatcher: network.GetServiceHostname(o.dispatcher, o.namespace),
		}
		waited, letters, err := r.Run(ctx)
		if err != nil {
			return fmt.Errorf("%w (nothing is lost: today's release reads all of it; try again)", err)
		}
		fmt.Fprintf(stderr, "%d events that waited will be delivered by the older release as well\n", waited)
		fmt.Fprintf(stderr, "%d dead letters were written\n", letters)
		fmt.Fprintln(stderr, "install the older release within an hour")
		return nil
	})
}

// downgrade converts the streams of a user's NATS cluster for older builds.
func downgrade(ctx context.Context, o options, stdout io.Writer) error {
	return besideController(ctx, o, func(system *reconcile.System) error {
		return (&reconcile.Rollback{System: system, Progress: stdout}).Downgrade(ctx)
	})
}

// besideController sets up a reconcile.System for a one-off command in the controller's pod, and passes it to use. The System is not
// started.
func besideController(ctx context.Context, o options, use func(*reconcile.System) error) (err error) {
	ctrl.SetLogger(logr.FromSlogHandler(o.logger.Handler()))
	config, err := ctrl.GetConfig()
	if err != nil {
		return err
	}
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return err
	}
	api, err := client.New(config, client.Options{Scheme: scheme})
	if err != nil {
		return err
	}
	// Use a separate folder, so that the running controller's secret files are not touched.
	folder, err := os.MkdirTemp(o.secrets, "rollback")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	key, err := reconcile.ReadKey(ctx, api, o.namespace)
	if err != nil {
		return err
	}
	keys, err := claimcheck.NewKeys(key)
	if err != nil {
		return err
	}
	system := &reconcile.System{
		Reader: api, Client: api, Namespace: o.namespace, Keys: keys, Logger: o.logger, Deployment: o.dispatcher,
		Dispatchers: reconcile.NewDispatchers(api, o.namespace, dispatcherLabels(), o.adminPort, o.logger),
		Servers: &clusterbackends.Servers{
			Store:   clusterbackends.Store{URL: o.storeURL, PasswordFile: o.passwordFile, Replicas: o.storeReplicas},
			Secrets: &secrets.Mirror{Reader: api, Namespace: o.namespace, Dir: folder, Logger: o.logger}, Logger: o.logger,
		},
	}
	system.Prepare()
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		err = errors.Join(err, system.Close(ctx))
	}()
	return use(system)
}

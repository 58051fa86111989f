package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/driver"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/kubesecret"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/provision"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// connectTimeout bounds the controller's start.
	connectTimeout = time.Minute
	// saveInterval is the pause between two checks for a renewed certificate.
	saveInterval = time.Hour
)

type controllerFlags struct {
	socket   string
	servers  []string
	classes  []string
	open     []string
	secret   string
	identity clientcmd.Identity
	metrics  serveMetrics
}

func newControllerCmd() *cobra.Command {
	f := &controllerFlags{identity: clientcmd.Identity{Admin: true, Roles: []cfs.Role{cfs.RoleAdmin}}}
	cmd := &cobra.Command{Use: "controller", Short: "create, expand, snapshot, clone and delete volumes", Args: cobra.NoArgs}
	fl := cmd.Flags()
	fl.StringVar(&f.socket, "socket", "", "unix socket to serve on")
	fl.StringSliceVar(&f.servers, "server", nil, "servers, each HOST[:PORT] or unix:PATH; one that responds is enough")
	fl.StringArrayVar(&f.classes, "class", nil, "NAME=PATH: a class and its directory in the cluster; can be repeated")
	fl.StringArrayVar(&f.open, "open-claims", nil, "a class whose new claims are open to users outside their pods; can be repeated")
	fl.StringVar(&f.secret, "identity-secret", "", "existing Kubernetes Secret that keeps a copy of --identity-dir")
	f.identity.Add(fl)
	f.identity.AddToken(fl)
	f.metrics = addMetrics(cmd)
	return setAction(cmd, f.run, "socket", "server", "class")
}

func (f *controllerFlags) run(ctx context.Context, log *slog.Logger) error {
	classes, err := parseClasses(f.classes)
	if err != nil {
		return cli.Usage("--class", "%v", err)
	}
	for _, name := range f.open {
		if classes[name] == "" {
			return cli.Usage("--open-claims", "unknown class %q: want the name of a --class", name)
		}
	}
	reg, stop, err := f.metrics(log)
	if err != nil {
		return err
	}
	defer stop()
	starting, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	secret, err := f.loadSecret(starting)
	if err != nil {
		return err
	}
	store, err := f.identity.Open(starting, f.servers, "", log)
	if err != nil {
		return err
	}
	if store != nil && store.Identity().Who.Role != cfs.RoleAdmin {
		return cfs.Errorf("", cfs.Denied, `the certificate has the role %s: use a token from "cfs admin token create --role admin"`, store.Identity().Who.Role)
	}
	if secret != nil {
		if err := secret.Save(starting); err != nil {
			return err
		}
		go keepSaved(ctx, secret, log)
	}
	go clientcmd.KeepIdentity(ctx, store, func() []string { return f.servers }, log)
	volumes, err := provision.Open(starting, client.Config{Servers: f.servers, TLS: identity.TLS(store), Logger: log}, classes)
	if err != nil {
		return clientcmd.ExplainDial(err)
	}
	return errors.Join(driver.ServeController(ctx, f.socket, volumes, f.open, reg, log), volumes.Close())
}

func parseClasses(args []string) (map[string]string, error) {
	classes := map[string]string{}
	for _, arg := range args {
		name, dir, _ := strings.Cut(arg, "=")
		if err := handle.CheckClass(name); err != nil {
			return nil, err
		}
		if dir = path.Clean(dir); !path.IsAbs(dir) {
			return nil, fmt.Errorf("invalid class %q: want NAME=/PATH", arg)
		}
		if classes[name] != "" || slices.Contains(slices.Collect(maps.Values(classes)), dir) {
			return nil, fmt.Errorf("%q repeats the name or path of another class", arg)
		}
		classes[name] = dir
	}
	return classes, nil
}

// loadSecret returns nil without --identity-secret.
func (f *controllerFlags) loadSecret(ctx context.Context) (*kubesecret.Secret, error) {
	if f.secret == "" {
		return nil, nil
	}
	if f.identity.Dir == "" {
		return nil, cli.Usage("--identity-secret", "requires --identity-dir")
	}
	secret, err := kubesecret.InCluster(f.secret, f.identity.Dir)
	if err != nil {
		return nil, err
	}
	return secret, secret.Load(ctx)
}

func keepSaved(ctx context.Context, secret *kubesecret.Secret, log *slog.Logger) {
	for ctxtime.Sleep(ctx, saveInterval) == nil {
		if err := secret.Save(ctx); err != nil {
			log.Warn("cannot save the renewed certificate", "err", err)
		}
	}
}

package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/cmd/command/kube"
	"github.com/latchkey-db/latchkey/internal/base/jsonlog"
)

// chartHelper runs the subcommands of latchkey kubernetes.
type chartHelper struct {
	streams Streams
	log     *slog.Logger
	client  *kube.Client
	// listen and digest are the flags of update.
	listen, digest string
}

// kubernetesCommand is hidden, because only the Helm chart's pods run it.
func kubernetesCommand(s Streams) *cobra.Command {
	h := &chartHelper{streams: s, log: slog.New(jsonlog.NewHandler(s.Err, nil))}
	parent := &cobra.Command{Use: "kubernetes", Short: "Commands that the Helm chart runs", Hidden: true}
	account := parent.PersistentFlags().String("service-account", "", "`directory` with the service account's ca.crt, namespace and token")
	command := func(use, short string, args int, run func(context.Context, []string) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: arguments(args, args), RunE: func(cmd *cobra.Command, args []string) (err error) {
			if h.client, err = kube.NewClient(s.Environ, *account); err != nil {
				return err
			}
			return run(cmd.Context(), args)
		}}
	}
	update := command("update STATEFULSET", "Keep replacing outdated pods that the quorum does not need", 1, h.update)
	update.Flags().StringVar(&h.listen, "listen", "127.0.0.1:2381", "`address` of the readiness probe")
	update.Flags().StringVar(&h.digest, "digest", "", "act only while the StatefulSet's latchkey/digest annotation has this value")
	return group(parent, update,
		command("prepare STATEFULSET REPLICAS", "Remove surplus members before an upgrade, connecting with the ETCDCTL_ variables", 2, h.prepare),
		command("zone NODE FILE", "Write the zone of a Kubernetes node to a file", 2, h.zone))
}

func (h *chartHelper) update(ctx context.Context, args []string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", h.listen)
	if err != nil {
		return err
	}
	updater := &kube.Updater{Client: h.client, Name: args[0], Digest: h.digest, Log: h.log}
	server := &http.Server{Handler: updater, ReadTimeout: 10 * time.Second}
	ctx, cancel := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() {
		defer cancel()
		served <- server.Serve(listener)
	}()
	updater.Run(ctx)
	closed := server.Close()
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return closed
}

func (h *chartHelper) prepare(ctx context.Context, args []string) error {
	replicas, err := strconv.Atoi(args[1])
	if err != nil || replicas < 1 {
		return fmt.Errorf("REPLICAS must be a positive number; %w", errUsage)
	}
	return h.client.Prepare(ctx, kube.Upgrade{Name: args[0], Replicas: replicas, Log: h.log, Scale: func(ctx context.Context, from int) error {
		root := newRoot(h.streams)
		root.SetArgs([]string{"member", "scale", args[0], args[1], "--from", strconv.Itoa(from)})
		return root.ExecuteContext(ctx)
	}})
}

func (h *chartHelper) zone(ctx context.Context, args []string) error {
	zone, err := h.client.Zone(ctx, args[0])
	if err != nil {
		return err
	}
	return os.WriteFile(args[1], []byte(zone), 0o600)
}

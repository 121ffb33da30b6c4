package store

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nats-io/nats-server/v2/server"
)

// A one-server cluster needs two workarounds. First, a new cluster waits forever for a second JetStream server unless it finds a
// peers file, so beginAlone writes that file. Second, a server does nothing until it has a route to another server, so we run a
// companion server in the same process. The companion stores nothing and is unreachable from outside.

// peersFile is where a server keeps the members of its cluster, under Config.Dir.
var peersFile = filepath.Join(server.JetStreamStoreDir, server.DEFAULT_SYSTEM_ACCOUNT, "_js_", "_meta_", "peers.idx")

// beginAlone writes a peers file that lists the named server as the cluster's only member, unless the file already exists.
func beginAlone(dir, name string) error {
	file := filepath.Join(dir, peersFile)
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
		return fmt.Errorf("begin a cluster of one: %w", err)
	}
	le := binary.LittleEndian
	b := le.AppendUint32(nil, 1)       // size of the cluster
	b = le.AppendUint32(b, 1)          // number of known members
	b = append(b, memberName(name)...) // this server's peer ID
	b = le.AppendUint16(b, 0)          // no information about other domains
	tmp := file + ".tmp"               // write and rename, so that a crash leaves no partial file
	err := os.WriteFile(tmp, b, 0o600)
	if err == nil {
		err = os.Rename(tmp, file)
	}
	if err != nil {
		return fmt.Errorf("begin a cluster of one: %w", err)
	}
	return nil
}

// memberName returns the peer ID that nats-server derives from a server name.
func memberName(name string) string {
	const (
		digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
		length = 8
	)
	sum := sha256.Sum256([]byte(name))
	for i := range length {
		sum[i] = digits[int(sum[i])%len(digits)]
	}
	return string(sum[:length])
}

// companionOptions configures a dummy second server. A clustered NATS server does nothing until it has a route to a peer, and the dummy is
// that peer.
func companionOptions(of *server.Options) *server.Options {
	return &server.Options{
		ServerName: of.ServerName + "-companion",
		Host:       "127.0.0.1", // a server starts routing only if it also listens for clients
		Port:       server.RANDOM_PORT,
		NoSigs:     true,
		Username:   of.Username,
		Password:   of.Password,
		Cluster: server.ClusterOpts{
			Name: of.Cluster.Name, Username: of.Username, Password: of.Password,
			Host: "127.0.0.1", Port: server.RANDOM_PORT,
			NoAdvertise: true, // clients must not discover this dummy server
		},
		Routes: of.Routes,
	}
}

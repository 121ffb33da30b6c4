// Package postgres lets a program keep the history of runs in PostgreSQL: set sidestep.Config.Postgres to Open.
package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

const connectTimeout = 5 * time.Second

// Open returns a database handle. It calls login before each new connection, so that passwords and certificates can be rotated.
func Open(login func(context.Context) (url, password string, err error)) *sql.DB {
	return sql.OpenDB(connector(login))
}

type connector func(context.Context) (url, password string, err error)

func (connector) Driver() driver.Driver { return stdlib.GetDefaultDriver() }

func (login connector) Connect(ctx context.Context) (driver.Conn, error) {
	url, password, err := login(ctx)
	if err != nil {
		return nil, err
	}
	c, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	if password != "" {
		c.Password = password
	}
	if c.ConnectTimeout == 0 {
		c.ConnectTimeout = connectTimeout
	}
	if c.RuntimeParams["application_name"] == "" {
		c.RuntimeParams["application_name"] = "sidestep"
	}
	// With several hosts, connect to the writable host. A single host is used even while it is read-only, so that searches still work.
	if c.ValidateConnect == nil && slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != c.Host || f.Port != c.Port }) {
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	// Avoid cached query plans, because the best plan depends on the parameters: a label may match three runs or a million.
	c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	return stdlib.GetConnector(*c).Connect(ctx)
}

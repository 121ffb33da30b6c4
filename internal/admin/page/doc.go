// Package page is the web page: flows as they are deployed, the ways of events, dead letters, and
// the actions on them.
//
//	browser --GET / and /page/...--> Page: the files in static/, as they are
//	        --GET /api/v1/...------> the routes of internal/admin/adminapi behind it
//	        --POST /api/v1/...-----> Page lets its own script through --> the same
//
// The routes refuse all posts from a browser. Page makes one exception: for a request from its own
// address, with the token that only its own script can have read. All but probes and metrics is
// answered only at names that no stranger can have pointed here: IP addresses, localhost and the
// server's own name.
//
// static/ needs no build. Its types are comments, and static/tsconfig.json has them checked.
package page

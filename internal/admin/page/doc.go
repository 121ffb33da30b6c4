// Package page serves the web UI, which shows deployed flows, event timelines and dead letters, and offers actions on them.
//
//	browser --GET / and /page/...--> Page: the files in static/, as they are
//	        --GET /api/v1/...------> the routes of internal/admin/adminapi behind it
//	        --POST /api/v1/...-----> Page lets its own script through --> the same
//
// The API routes reject all POSTs from browsers. Page makes one exception: a same-origin request with the token that only its own
// script can read. To prevent DNS rebinding, browsers must use an IP address, localhost or the server's own name. Probes and
// metrics are exempt.
//
// static/ needs no build step. Its type annotations are in comments, and are checked with static/tsconfig.json.
package page

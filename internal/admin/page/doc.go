// Package page serves the web UI, which shows deployed flows, event timelines and dead letters, and offers actions on them.
//
//	browser --GET / and /page/...--> Page serves the files in static/ unchanged
//	        --GET /api/v1/...------> the admin API (internal/admin/adminapi)
//	        --POST /api/v1/...-----> the admin API, but only if the request comes from the page's own script
//
// The API routes reject all POSTs from browsers. Page makes one exception: a same-origin request with the token that only the
// page's own script can read. To prevent DNS rebinding, browsers must address the server by IP address, as localhost or by its
// own name. That rule does not apply to probes and metrics.
//
// static/ needs no build step. Its type annotations are in comments, and are checked with static/tsconfig.json.
package page

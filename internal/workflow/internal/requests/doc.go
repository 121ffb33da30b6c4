// Package requests builds HTTP requests from JSON data: URLs, headers, forms and uploads. It sends nothing, and knows no logins.
package requests

// Package podmerge works out how several steps can share a pod. Colocate prints the manifests of a new workload. Together returns a script
// that moves containers into an existing Deployment. Neither changes the cluster.
package podmerge

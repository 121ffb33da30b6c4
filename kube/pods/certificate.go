package pods

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// CertificateContainer names the init container that generates a sidecar's TLS key. The container publishes the certificate in the pod's
// status, as its termination message. Only that pod's kubelet writes the message, so the certificate can be trusted without a CA.
const CertificateContainer = "sidestep-certificate"

// certificateStatus returns the status of the pod's CertificateContainer, or nil if there is none.
func certificateStatus(p *corev1.Pod) *corev1.ContainerStatus {
	for i := range p.Status.InitContainerStatuses {
		if s := &p.Status.InitContainerStatuses[i]; s.Name == CertificateContainer {
			return s
		}
	}
	return nil
}

// certificateOf returns the certificate of a pod's sidecar in PEM, "" if the sidecar has no TLS.
func certificateOf(p *corev1.Pod) (string, error) {
	s := certificateStatus(p)
	if s == nil {
		return "", nil
	}
	var block *pem.Block
	if ended := s.State.Terminated; ended != nil {
		block, _ = pem.Decode([]byte(ended.Message))
	}
	if block == nil {
		return "", errors.New("its termination message has no certificate")
	}
	c, err := x509.ParseCertificate(block.Bytes)
	if err == nil {
		err = c.VerifyHostname(p.Status.PodIP)
	}
	if err != nil {
		return "", fmt.Errorf("its termination message: %w", err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes})), nil
}

// keepCertificate returns a pod's container statuses, cut down to the fields that certificateOf reads.
func keepCertificate(p *corev1.Pod) []corev1.ContainerStatus {
	s := certificateStatus(p)
	if s == nil {
		return nil
	}
	kept := corev1.ContainerStatus{Name: s.Name}
	if ended := s.State.Terminated; ended != nil {
		kept.State.Terminated = &corev1.ContainerStateTerminated{Message: ended.Message}
	}
	return []corev1.ContainerStatus{kept}
}

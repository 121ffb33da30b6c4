// Package ring rotates keys stored in a Secret so that valid signatures are trusted at all times. It does no I/O: the next state
// depends on the current state and the time.
//
//	keys in the Secret   signing key   trusted keys   stage lasts at least
//	current              old           old            Ring.Age
//	current, next        old           old and new    Ring.Overlap
//	current, former      new           old and new    Ring.Overlap
//	current              new           new            Ring.Age
//
// Verifiers get the next key before it is used for signing, and keep the former key while its signatures may still be in use. If
// several processes rotate the same Secret at once, all but one get a conflict and use the winner's result.
//
// Signatures by a [Signing] key stay in logs for as long as a consumer is down. Former signing keys are therefore kept until no
// record from their time remains.
//
// To start a rotation manually, remove the annotation [Changed]. To revoke a stolen key, empty the Secret; the key is rejected
// once all processes have reloaded the Secret.
package ring

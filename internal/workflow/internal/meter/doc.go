// Package meter limits the CPU work and memory of a run and of a compilation, and makes a run yield the CPU.
package meter

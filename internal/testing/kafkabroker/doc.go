// Package kafkabroker runs a real single-node Kafka broker in KRaft mode on the loopback interface. Tests get one from Shared or
// StartForTest, and can kill and restart it. "hack/kafka up" leaves one running.
//
//	pom.xml -- mvn --> jars (kept in the user's cache) -- java --> formatted folder
//	                                                                    | copy
//	Start --> [ java kafka.Kafka: PLAINTEXT and, if wanted, SASL and TLS ] --> folder
//	            Kill, Restart, Stop
//
// It needs java (17 or later) and mvn on the PATH; Available names the missing program.
package kafkabroker

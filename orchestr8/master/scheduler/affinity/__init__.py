"""Inter-pod affinity, anti-affinity and topology spread constraints."""

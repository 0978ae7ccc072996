"""Pod volumes: planning them, generating their files and renewing their tokens and certificates."""

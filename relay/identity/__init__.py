"""Cloud identities (workload identity) for AWS, Google Cloud and Azure. Each SDK is imported on first use.

Every call except `Signer.sign` blocks, so callers run them in a thread. `ca_certificates` finds this machine's trusted
CA certificates.
"""

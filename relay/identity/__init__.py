"""The identity that a cloud gives this process, through the vendors' libraries, which are imported at the first use.

Every call blocks, except `Signer.sign`, so callers run them in a thread. `ca_certificates` finds whom this
machine trusts.
"""

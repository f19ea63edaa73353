"""`quorate lab`: a cluster on this host into which a user injects faults by hand."""

"""`quorate up`: runs a local cluster and an application, and tells what happens."""

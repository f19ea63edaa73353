#!/bin/sh
# Create the access tokens of a new cluster, each in a file, and tokens.toml for the nodes.
# Usage: deploy/new-tokens.sh NEW_DIRECTORY     For more tokens, see docs/operating/access.md.
set -eu
umask 077
mkdir "${1:?name a new directory}"
cd "$1"

token() {
    secret=$(openssl rand -hex 32)
    printf 'quorate_%s' "$secret" > "$1"
    digest=$(openssl dgst -sha256 < "$1")
    printf '[[token]]\nname = "%s"\nsha256 = "%s"\nroles = [%s]\n\n' "$1" "${digest##* }" "$2" >> tokens.toml
}
token admin '"admin"'
token app '"submit", "read", "store", "topics"'
token worker '"work", "submit", "read", "store", "topics"'
token autoscaler '"monitor"'

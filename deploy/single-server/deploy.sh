#!/bin/sh
# Start the single server, or deploy a change of your code, the image or the Compose files.
set -eu
cd "$(dirname "$0")"

# Add the secrets that .env lacks, and keep all that it has.
umask 077
for name in QUORATE_ADMIN_TOKEN QUORATE_APP_TOKEN QUORATE_WORKER_TOKEN QUORATE_CLUSTER_SECRET; do
    if ! grep -qs "^$name=" .env; then
        secret=$(openssl rand -hex 32)
        printf '\n%s=%s\n' "$name" "$secret" >> .env
    fi
done

# If the new code cannot be loaded, the old worker keeps running.
docker compose run --rm --no-deps worker worker tasks --check

# The worker stops first, because it needs the node to report its last results.
docker compose stop worker
trap 'echo "The deployment failed, and no worker runs. Fix the error, and deploy again." >&2' EXIT
docker compose up --detach --scale worker=0
docker compose run --rm admin apply tasks --prune --take-over tasks --patience 300
docker compose up --detach
trap - EXIT

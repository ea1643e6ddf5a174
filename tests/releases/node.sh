# shellcheck shell=bash
# Functions that run a single node of the `kontiki` in PATH, with its data in ./node.

# No test uses these ports, which the data directory remembers.
url=http://127.0.0.1:28379
peer_url=http://127.0.0.1:28380

# Starts the node with these additional flags, and waits until it serves.
start() {
  kontiki serve --name recorded --data-dir node --listen-client-urls "$url" \
    --listen-peer-urls "$peer_url" "$@" 2>node.log &
  node=$!
  for _ in $(seq 600); do
    if curl -fs "$url/health" >/dev/null; then return; fi
    kill -0 "$node" || break
    sleep 0.1
  done
  cat node.log >&2
  echo "error: the node does not serve; see its log above" >&2
  exit 1
}

# Stops the node with the signal $1.
stop() {
  kill "-$1" "$node"
  wait "$node" 2>/dev/null || [ "$1" = KILL ]
  mv node.log ..
}

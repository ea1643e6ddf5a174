# shellcheck shell=bash
# Functions for the scripts in this directory. Changes to the root of the repository.

cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
mkdir -p "${CARGO_TARGET_DIR:-target}"
target=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)

fail() {
  echo "error: $*" >&2
  exit 1
}

# Prints the commit of the newest release.
newest_release() {
  tail -n 1 tests/releases/list
}

# Unpacks the commit $1 into $target/releases/$1/source, unless it is there.
unpack() {
  local source=$target/releases/$1/source
  if [ -d "$source" ]; then return; fi
  git cat-file -e "$1^{commit}" 2>/dev/null ||
    fail "this clone has no commit $1; check its name, or run: git fetch --unshallow"
  rm -rf "$source.partial"
  mkdir -p "$source.partial"
  git archive "$1" | tar -x -C "$source.partial"
  mv "$source.partial" "$source"
}

# Runs cargo in $1/source, with its results in $1. Dependencies are shared with the main build.
cargo_in() {
  local tree=$1
  shift
  # Cargo would take the crates of two trees for the same ones, and replace one with the other. It
  # keeps them apart if their compilers have different paths.
  if [ ! -x "$tree/rustc" ]; then
    printf '#!/bin/sh\nexec "$@"\n' >"$tree/rustc"
    chmod +x "$tree/rustc"
  fi
  # Only dependencies with the same settings are shared.
  awk '/^\[/ { is_dev = /^\[profile\.dev/ } is_dev' Cargo.toml >"$tree/profile.toml"
  (
    cd "$tree/source" || exit 1
    export CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$tree RUSTC_WORKSPACE_WRAPPER=$tree/rustc
    cargo --config "$tree/profile.toml" "$@"
  )
}

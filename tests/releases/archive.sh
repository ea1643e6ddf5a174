# shellcheck shell=bash

# Packs the content of the directory $1 into the file $2. Preallocated space becomes holes.
pack() {
  cp -r --sparse=always "$1" "$1.sparse"
  tar -c --sparse --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -C "$1.sparse" . |
    gzip -9n >"$2"
  rm -r "$1.sparse"
}

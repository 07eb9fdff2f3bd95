#!/bin/sh
# One image archive is loaded into two engines with different image stores.
#
# Expected: the same image ID on both: the digest of the image configuration.
# Observed with Docker 26.1.5 (classic store) and 28.5.2 (containerd store): the containerd store
# uses the manifest digest as the ID, so one ID cannot pin an image across engines.
. "$(dirname "$0")/engine.sh"

engine classic trixie 26.1.5+dfsg1-9+deb13u1+b1 classic
engine containerd forky 28.5.2+dfsg4-5 containerd
image classic
on classic save finding:1 > "$work/finding.tar"
on containerd load --input "$work/finding.tar" > /dev/null
id() { on "$1" image inspect --format '{{.Id}}' finding:1; }
digests() { on "$1" image inspect --format '{{len .RepoDigests}}' finding:1; }
expect "the ids are the same" "$([ "$(id classic)" = "$(id containerd)" ] && echo yes || echo no)" no
expect "digests of a registry that the classic store names" "$(digests classic)" 0
expect "and containerd's, though no registry ever had the image" "$(digests containerd)" 1

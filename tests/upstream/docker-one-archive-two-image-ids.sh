#!/bin/sh
# One archive, loaded into two engines, has two image ids: what says whether two nodes run the same image?
#
# Guess before: `docker load` gives the same id everywhere, since an image's id is the digest of its configuration.
# Seen on 2026-12-22 with Docker 26.1.5 (classic store) and 28.5.2 (containerd's store) of Debian: the second one's id is the
# digest of the manifest. So a service cannot be pinned to an id across engines, and a newly installed Docker 29, which has that
# store by default, calls every image something else than its neighbours.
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

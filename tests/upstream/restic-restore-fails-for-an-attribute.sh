#!/bin/sh
# A file has the attribute `security.NTACL`, as those of a Samba server have.
# Root without CAP_SYS_ADMIN restores it. What comes back?
#
# Guess before: all versions do the same, and the file's other attributes come back.
# Seen on 2027-01-04: restic 0.14.0 ends with 0 and says nothing, 0.18.0 ends with 1. Both leave out
# the attributes that follow the refused one. They come back with `--exclude-xattr` of 0.18.
. "$(dirname "$0")/restic.sh"

mkdir data
python3 -c "
import os
open('data/file', 'w').close()
os.setxattr('data/file', 'security.NTACL', b'1')
os.setxattr('data/file', 'user.own', b'1')"
"$old" --no-cache -r repository init > /dev/null
"$old" --no-cache -r repository --quiet backup data

restored() { # PROGRAM OPTION...
  rm -rf back
  setpriv --bounding-set -sys_admin "$@" --no-cache -r repository restore latest --target back \
    > /dev/null 2>&1 && code=0 || code=$?
  echo "code $code, $(python3 -c "import os; print(os.listxattr('back/data/file'))")"
}

expect "restic 0.14" "$(restored "$old")" "code 0, []"
expect "restic 0.18" "$(restored "$new")" "code 1, []"
expect "restic 0.18, left out" "$(restored "$new" --exclude-xattr 'security.*')" "code 0, ['user.own']"

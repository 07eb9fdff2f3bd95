#!/bin/sh
# Root without CAP_SYS_ADMIN restores a file with the extended attribute `security.NTACL`, which
# Samba sets.
#
# Expected: all versions behave alike and restore the file's other attributes.
# Observed with restic 0.14.0 and 0.18.0: 0.14.0 exits with 0 silently, 0.18.0 exits with 1. Both
# skip the attributes after the rejected one. `--exclude-xattr` in 0.18 restores them.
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

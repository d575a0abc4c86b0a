#!/bin/sh
# Packs dist/sora-*.tar.gz again without the time and the account of the build, so that the same sources always give the
# same archive. `make sdist` sets SOURCE_DATE_EPOCH.
set -eu
cd dist
for archive in sora-*.tar.gz; do
  folder=${archive%.tar.gz}
  rm -rf "$folder"
  tar -xzf "$archive"
  tar --format=pax --pax-option=delete=atime,delete=ctime,exthdr.name=%d/PaxHeaders/%f --sort=name \
    --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
    -cf - "$folder" | gzip -9n > "$archive"
  rm -rf "$folder"
done

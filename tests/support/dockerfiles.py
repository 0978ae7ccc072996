"""Dockerfiles that Podman alone rejects or misreads, each with the file /result that Docker's BuildKit gives."""

from __future__ import annotations

import hashlib
import os
import shutil
from pathlib import Path

BASE = "localhost/dockerfile-base:1"
SECRET = b"hunter2 $x\n"
FILES = {
    "deps.lock": "left-pad 1.3.0\n",
    "src/a/package.json": "a\n",
    "src/a/index.js": "",
    "src/b/package.json": "b\n",
    "src/notes.md": "",
}
_BUSYBOX = 'FROM scratch AS base\nCOPY busybox /bin/\nRUN ["/bin/busybox", "--install", "-s", "/bin"]\n'
BASE_DOCKERFILE = f"""\
{_BUSYBOX}ENV VERSION=base PORT=8080
RUN mkdir /base-data
VOLUME /base-data
HEALTHCHECK --interval=7s CMD inherited
"""
ONBUILD_DOCKERFILE = f"{BASE_DOCKERFILE}ONBUILD WORKDIR /triggered\n"
_CHECKSUM = hashlib.sha256(FILES["deps.lock"].encode()).hexdigest()

CASES = {
    "variables": (
        f"""\
{_BUSYBOX}ARG API_URL=https://api.example.org

FROM base AS development
RUN --security=insecure <<END
echo tools > /tools
END

FROM base
ARG VERSION=22.11.0 LINES TARGETOS
ENV MAJOR=${{VERSION%%.*}} DASHED=${{VERSION//./-}} OTHER=${{UNSET-'a "$b" \\c'}} KEPT=$LINES
VOLUME /data
RUN mkdir -p /data && echo "first rows" > /data/seed && chown -R 1000 /data
HEALTHCHECK --start-period=20s --start-interval=2s CMD true
RUN printf '%s\\n' "api=$API_URL" "$(cat /data/seed)" $(stat -c owner=%u /data) \\
    "$MAJOR $DASHED $OTHER $TARGETOS" "$KEPT" >/result
""",
        'api=https://api.example.org\nfirst rows\nowner=1000\n22 22-11-0 a "$b" \\c linux\none\ntwo\n',
    ),
    "here-documents": (
        f"""\
FROM {BASE}
ARG VERSION=own
COPY --chmod=755 <<-ONE <<'TWO' /files/
\t"$VERSION" \\$PORT=$PORT
\tONE
# $VERSION \\
TWO
RUN <<EOF
#!/bin/sh -eu
[ "$0" = /dev/pipes/EOF ] && echo script >/base-data/shebang
EOF
RUN cat /files/* - <<EOF >/result && stat -c %a /files/ONE >>/result
$VERSION $PWD $(cat /base-data/shebang)
EOF
""",
        '"own" $PORT=8080\n# $VERSION \\\nown /triggered script\n755\n',
    ),
    "mounts": (
        f"""\
FROM {BASE} AS Tools
RUN echo tool >/tool && ln -s /tool /link
FROM {BASE}
WORKDIR /app
COPY src/b/package.json missing* ./
RUN --mount=type=bind,source=deps.lock,target=deps.lock \\
    --mount=source=src/a/package.json,dst=package.json \\
    --mount=type=cache,target=cache/apt,sharing=locked --mount=type=tmpfs,target=/scratch,size=1m \\
    --mount=from=tools,source=/link,target=/tool --mount=target=/context,rw --mount=type=ssh \\
    --mount=type=secret,id=token --mount=type=secret,id=absent,target=/absent \\
    cat deps.lock package.json /tool >installed; rm /context/deps.lock; wc -c </run/secrets/token >>installed
RUN --mount=type=secret,id=token,env=TOKEN --mount=target=/context \\
    echo "$TOKEN"; {{ cat installed package.json /context/deps.lock; ls . /tool /scratch; echo ${{#TOKEN}}; }} >/result
""",
        "left-pad 1.3.0\na\ntool\n11\nb\nleft-pad 1.3.0\n.:\ninstalled\npackage.json\n11\n",
    ),
    "copies": (
        f"""\
FROM {BASE}
WORKDIR /out/linked
COPY --link --chown=7:7 deps.lock ./
COPY --parents src/./*/package.json /out/parents/
COPY --exclude=*.md --exclude=a --chmod=u+x,go= src /out/some
ADD --checksum=sha256:{_CHECKSUM} @URL@/deps.lock /out/download
USER 9:9
WORKDIR /out/home
COPY deps.lock .
USER 0:0
RUN cd /out; find * -type f | sort | xargs stat -c '%n %u %a' >/result; stat -c '%n %u' home linked >>/result
""",
        "download 0 600\nhome/deps.lock 0 644\nlinked/deps.lock 7 644\nparents/a/package.json 0 644\n"
        "parents/b/package.json 0 644\nsome/b/package.json 0 700\nhome 9\nlinked 7\n",
    ),
}


def write_context(directory: Path, dockerfile: str) -> Path:
    for name, text in {**FILES, "Dockerfile": dockerfile}.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
        (directory / name).chmod(0o644)
        os.utime(directory / name, (1, 1))  # Podman 5 compares the times of mounted files
    if "COPY busybox" in dockerfile:
        shutil.copy("/bin/busybox", directory)
    return directory

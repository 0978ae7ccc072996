"""Tests of reading a Dockerfile."""

from __future__ import annotations

from pathlib import Path
from tarfile import TarInfo

import pytest

from orchestr8.api.images.builds import ImageDetails, ImageHealthCheck, read_details
from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.api.images.dockerfile.build_log import BuildLog, logged_steps
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.plan import BuildPlan
from orchestr8.api.images.dockerfile.words import expand
from orchestr8.api.images.dockerfile.workspace import BuildWorkspace
from orchestr8.errors import BadRequest

TEXT = """\
ARG VERSION="1" OTHER
from --platform=$BUILDPLATFORM \\
  # a comment
  r.lab/go:${OTHER:-$VERSION} as Build
RUN --mount=type=bind,from=r.lab/tools:$TARGETARCH,target=/t python <<'END'
from os import path
END
FROM r.lab/unused:1
FROM node AS node
ENV PORT 80
EXPOSE $PORT 53/udp
FROM node
COPY --from=build /a /a
VOLUME ["/data", "/logs"]
"""


def test_only_the_images_of_needed_stages_are_found() -> None:
    dockerfile = Dockerfile(TEXT, {"VERSION": "2"}, "", "arm64")
    assert {each.exact for each in dockerfile.base_images()} == {
        "r.lab/go:2",
        "r.lab/tools:arm64",
        "docker.io/library/node:latest",
    }
    assert dockerfile.details() == ImageDetails(architecture="arm64", ports=(80,), volumes=("/data", "/logs"))


def test_health_check_is_read_from_the_dockerfile_and_from_the_image() -> None:
    text = 'FROM a AS b\nHEALTHCHECK --interval=1m30s --retries=5 CMD check it\nFROM b\nSHELL ["bash", "-c"]\n'
    expected = ImageHealthCheck(command=("bash", "-c", "check it"), interval_seconds=90, retries=5)
    assert Dockerfile(text, {}, "", "amd64").details().health_check == expected
    assert Dockerfile(f"{text}HEALTHCHECK NONE", {}, "", "amd64").details().health_check is None
    stored = b"""{"architecture": "amd64", "config": {"Shell": ["bash", "-c"],
        "Healthcheck": {"Test": ["CMD-SHELL", "check it"], "Interval": 90000000000, "Retries": 5}}}"""
    assert read_details(stored).health_check == expected


def rewritten(text: str, *names: str) -> BuildPlan:
    return Dockerfile(text, {}, "", "amd64").rewrite(ContextFiles(map(TarInfo, names)), {}, "4.3.1")


@pytest.mark.parametrize(
    ("word", "value"),
    [
        ("${V%.*} ${V%%.*} ${V#*.} ${V##*.}", "22.11 22 11.0 0"),
        ("${V/./-} ${V//./} ${V/1*/x} ${V#?}", "22-11.0 22110 22.x 2.11.0"),
        ("${EMPTY-a}|${EMPTY:-a}|${UNSET-$V}|${EMPTY+a}|${EMPTY:+a}", "|a|22.11.0|a|"),
        (r"""'$V' "$V \" \x" \$V $ ${UNSET:-"a}"}""", '$V 22.11.0 " \\x $V $ a}'),
    ],
)
def test_variables_expand_as_in_docker(word: str, value: str) -> None:
    assert expand(word, {"V": "22.11.0", "EMPTY": ""}.get) == value


def test_directives_line_ends_and_shell_are_applied() -> None:
    text = "\ufeff# syntax=docker/dockerfile:1\r\n# escape=`\r\nfrom scratch\r\n"
    text += 'ENV A=c:\\ `\r\n# comment\r\n  B=`$x\r\nSHELL ["bash", "-c"]\r\nCMD echo "a <<B" $((1<<2))\r\n'
    assert rewritten(text).text().splitlines()[1:] == [
        r'ENV "A"="c:\\" "B"="\$x"',
        'SHELL ["bash", "-c"]',
        r'CMD ["bash", "-c", "echo \"a <<B\" $((1<<2))"]',
    ]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("RUN --network=none a", "--network=none: remove"),
        ("RUN --mount=type=ssh,required a", "SSH forwarding"),
        ("RUN --mount=type=cahce,target=/a a", "did you mean cache"),
        ("COPY --form=a b c", "did you mean --from"),
        ("COPY --from=a --parents b c", "--from with --parents"),
        ("ADD https://example.org/a.git /a", "RUN git clone"),
        ("ADD --unpack https://example.org/a.tar /a", "RUN tar"),
        ("FROM --platform=linux/arm64 scratch", "cannot emulate"),
        (f"RUN {'a' * 66_000}", "too long"),
    ],
    ids=lambda value: value[:30],
)
def test_unsupported_syntax_is_refused_only_in_needed_stages(line: str, message: str) -> None:
    with pytest.raises(BadRequest, match=f"line 2: .*{message}.*--local"):
        Dockerfile(f"FROM scratch\n{line}", {}, "", "amd64").check(ContextFiles(()))
    assert rewritten(f"FROM scratch\n{line}\nFROM scratch").text() == "FROM scratch AS stage-1\n"


def test_another_frontend_is_refused() -> None:
    with pytest.raises(BadRequest, match=r"line 1: .*frontend a/b.*--local"):
        rewritten("#syntax=a/b\nFROM scratch\nINCLUDE x")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("COPPY a b", r"COPPY is not an instruction \(did you mean COPY"),
        ("COPY a", "needs a source and a destination"),
        ("COPY missing /", "missing is not in the build context"),
        ("ENV A=b c", "c is not NAME=VALUE"),
        ('LABEL a="b', 'a closing " is missing'),
        ("WORKDIR ${A:?}", "A is required"),
        ("EXPOSE http", "not a port"),
        ("HEALTHCHECK --interval=5 CMD a", "not a duration"),
        ("RUN <<END\na", "add a line with only END"),
        ("RUN --mount=type=secret,id=a,required b", "--build-secret id=a,src=FILE"),
        ("COPY --from=1 a b", "must be defined before"),
        ("COPY a[ /", "not a valid pattern"),
        ("ONBUILD RUN a\\\\", "remove the last backslash"),
        ("COPY <<a\0 /\na\0", "not a valid name"),
        (f"HEALTHCHECK --retries={2**64} CMD a", "--retries must be"),
        ("FROM", "write FROM IMAGE"),
        ("FROM a:$UNSET", "not a valid tag"),
        (f"ENV A={'${A:-' * 2000}", "nested too deeply"),
    ],
    ids=lambda value: value[:30],
)
def test_mistakes_name_their_line(line: str, message: str) -> None:
    with pytest.raises(BadRequest, match=f"^Dockerfile line 2: .*{message}"):
        rewritten(f"FROM scratch\n{line}")


@pytest.mark.parametrize(("text", "target", "message"), [("", "", "no FROM"), (TEXT, "x", "build, node")])
def test_missing_stage_is_explained(text: str, target: str, message: str) -> None:
    with pytest.raises(BadRequest, match=message):
        Dockerfile(text, {}, target, "amd64")


def test_an_unread_base_image_may_set_any_variable() -> None:
    Dockerfile("FROM a\nENV B=$C\nVOLUME $B\nCOPY ${D}x /\nUSER ${E:?}", {}, "", "amd64").check(ContextFiles(()))


def test_only_a_plain_dockerfile_needs_no_rewrite() -> None:
    plain = "FROM a AS b\nARG C=1\nCOPY . .\nRUN d ${C%1}\nVOLUME /e\n"
    texts = (plain, f"{plain}RUN f", f"{plain}FROM b\nENV G=$C", f"{plain}COPY --link . .")
    assert [Dockerfile(each, {}, "", "amd64").required_rewrite() for each in texts] == [
        "",
        "RUN after VOLUME (Dockerfile line 6)",
        "the inherited ARG C (Dockerfile line 7)",
        "COPY --link (Dockerfile line 6)",
    ]


def test_links_never_lead_out_of_the_context(tmp_path: Path) -> None:
    (tmp_path / "context/etc").mkdir(parents=True)
    (tmp_path / "context/etc/inside").touch()
    (tmp_path / "context/link").symlink_to("/../etc")
    workspace = BuildWorkspace(tmp_path, tmp_path)
    text = "FROM scratch\nCOPY --exclude=x link /\nRUN --mount=source=link,target=/a b"
    plan = Dockerfile(text, {}, "", "amd64").rewrite(workspace.list_context(), {}, "4.3.1")
    workspace.write(plan, {}, "crun")
    assert [each.name for each in tmp_path.glob("generated/*/*")] == ["inside"] and ",source=/etc," in plan.text()


def test_output_has_the_users_lines_and_no_secret_however_it_is_split() -> None:
    plan = rewritten("FROM scratch\n\nRUN <<END\nexit 3\nEND")
    output = f"STEP 2/2: {plan.stages[0].steps[1].text}\na hunter2 b"
    output += 'Error: building at STEP "RUN /bin/sh -c exit 3\n": while running runtime: exit status 3\n'
    log = BuildLog(logged_steps(plan), [b"hunter2\n"])
    assert b"".join(log.feed(each.encode()) for each in output) == b"STEP 1 (line 3): RUN <<END\na **** b\n"
    assert log.finish(has_failed=True) == (b"", "Dockerfile line 3: `RUN <<END` failed: exit status 3")


def test_expanded_text_is_bounded() -> None:
    doubling = "ARG A=12345678\n" + "ARG A=$A$A\n" * 13
    with pytest.raises(BadRequest, match="expands to more than 4 MiB"):
        Dockerfile(doubling + "ARG B=x$A\n" * 100 + "FROM scratch\n", {}, "", "amd64")


def test_a_stage_that_only_a_trigger_of_the_base_image_reads_is_explained() -> None:
    dockerfile = Dockerfile("FROM a AS tools\nFROM r.lab/b:1", {}, "", "amd64")
    base = b'{"architecture": "amd64", "config": {"OnBuild": ["COPY --from=tools /a /a"]}}'
    with pytest.raises(BadRequest, match="line 1: an ONBUILD of the base image reads a: add a COPY"):
        dockerfile.rewrite(ContextFiles(()), {"r.lab/b:1": base}, "4.3.1")

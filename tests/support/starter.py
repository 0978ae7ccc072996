"""Compose a first Dockerfile for files in memory."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from orchestr8.applications.starter.dockerfile import compose_starter
from orchestr8.applications.starter.project import FilesInMemory, SourceTree


def compose_dockerfile(files: Mapping[str, str], build_args: Iterable[str] = (), variables: Iterable[str] = ()) -> str:
    return compose_starter(SourceTree(FilesInMemory(files), build_args, variables)).dockerfile

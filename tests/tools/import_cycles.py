"""An import-linter contract that forbids import cycles of any length. It is configured in pyproject.toml."""

from __future__ import annotations

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, output


class NoImportCircles(Contract):
    """A contract that holds if the import graph is acyclic."""

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:
        left = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
        while done := {module for module, imported in left.items() if not imported & left.keys()}:
            left = {module: imported for module, imported in left.items() if module not in done}
        while unused := left.keys() - set().union(*left.values()):  # these lead to a cycle but are not part of one
            left = {module: imported for module, imported in left.items() if module not in unused}
        return ContractCheck(kept=not left, metadata={"circles": left})

    def render_broken_contract(self, check: ContractCheck) -> None:
        circles: dict[str, set[str]] = check.metadata["circles"]
        for module, imported in sorted(circles.items()):
            output.print_error(f"{module} imports {', '.join(sorted(imported & circles.keys()))}", bold=False)

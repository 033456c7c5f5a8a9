"""Compares the public items in rustdoc's JSON with a stored list. Each line of the list has a path, and facts that must stay true.

cargo-semver-checks knows more rules (`.ci/semver-checks`), but it takes minutes to compile, does not compare types, and its
baseline fits only one version of rustdoc.
"""

import argparse
import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Api = dict[str, set[str]]

# Programs cannot name these traits.
UNSTABLE = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


class Crate:
    def __init__(self, file: Path) -> None:
        self.document = json.loads(file.read_text())

    def items(self, ids: list[int | None]) -> list[Any]:
        """Without those that are private, hidden or of another crate."""
        index = self.document["index"]
        return [index[str(one)] for one in ids if str(one) in index]

    def shown(self, node: Any) -> str:
        """A type or a bound, without modules and names of lifetimes, which can change without a break."""
        match node:
            case {"path": str(path), "id": target, "args": args}:
                name: str = self.document["paths"].get(str(target), {"path": path.split("::")})["path"][-1]
                return f"{name}<{self.shown(args)}>".removesuffix("<>")
            case {"borrowed_ref": inner}:
                static = "'static " if inner["lifetime"] == "'static" else ""
                return "&" + static + ("mut " if inner["is_mutable"] else "") + self.shown(inner["type"])
            case {"tuple": inner}:
                return f"({self.shown(inner)})"
            case {"slice": inner} | {"array": inner}:
                return f"[{self.shown(inner)}]"
            case {"trait_bound": inner}:
                return self.shown(inner["trait"])
            case dict():
                return self.shown(list(node.values()))
            case list():
                return ", ".join(filter(None, map(self.shown, node)))
            case str() if node == "'static" or not node.startswith("'"):
                return node
        return ""

    def exports(self, path: str, ids: list[int | None]) -> Iterator[tuple[str, str]]:
        for item in self.items(ids):
            use = item["inner"].get("use")
            if use is None:
                yield from self.facts(f"{path}::{item['name']}", item)
                continue
            targets = [one for one in self.items([use["id"]]) if one["crate_id"] == 0]
            if not targets:
                yield f"{path}::{use['name']}", "re-exported"
            elif use["is_glob"]:
                [inner] = targets[0]["inner"].values()
                yield from self.exports(path, inner.get("items", inner.get("variants")))
            else:
                yield from self.facts(f"{path}::{use['name']}", targets[0])

    def facts(self, path: str, item: Any) -> Iterator[tuple[str, str]]:
        [(kind, inner)] = item["inner"].items()
        match kind:
            case "module":
                yield path, kind
                yield from self.exports(path, inner["items"])
            case "struct" | "enum" | "variant":
                yield path, kind
                yield from self.members(path, item)
                for block in self.items(inner.get("impls", [])):
                    yield from self.implemented(path, block["inner"]["impl"])
            case "trait":
                members = [(one["name"], *one["inner"].values()) for one in self.items(inner["items"])]
                required = sorted(name for name, one in members if not (one.get("has_body") or one.get("value")))
                yield path, f"trait: {self.shown(inner['bounds'])} requires {' '.join(required)}".strip()
                yield from self.exports(path, inner["items"])
            case "function":
                marks = "".join(f"{mark} " for mark in ("async", "unsafe") if inner["header"][f"is_{mark}"])
                inputs = self.shown([of for _, of in inner["sig"]["inputs"]])
                yield path, f"{marks}fn({inputs}) -> {self.shown(inner['sig']['output']) or '()'}"
                if inner["header"]["is_const"]:
                    yield path, "const"
            case "constant" | "static" | "assoc_const" | "type_alias":
                yield path, f"{kind} {self.shown(inner['type'])}"
            case _:
                yield path, kind

    def members(self, path: str, item: Any) -> Iterator[tuple[str, str]]:
        [inner] = item["inner"].values()
        match inner.get("kind", inner):
            case {"variants": ids, "has_stripped_variants": has_private}:
                yield from self.exports(path, ids)
            case {"plain": fields} | {"struct": fields}:
                ids, has_private = fields["fields"], fields["has_stripped_fields"]
            case {"tuple": ids}:
                has_private = None in ids
            case _:
                ids, has_private = [], False
        members = self.items(ids)
        for one in members:
            if "struct_field" in one["inner"]:
                yield path, f"{one['name']}: {self.shown(one['inner']['struct_field'])}"
        if not has_private and "non_exhaustive" not in item["attrs"]:
            yield path, f"exhaustive with {len(members)}"

    def implemented(self, path: str, block: Any) -> Iterator[tuple[str, str]]:
        if block["trait"] is None:
            yield from self.exports(path, block["items"])
        elif not block["blanket_impl"] and not block["is_negative"] and self.shown(block["trait"]) not in UNSTABLE:
            yield path, self.shown(block["trait"])
            for one in self.items(block["items"]):
                if "assoc_type" in one["inner"]:
                    yield path, f"{self.shown(block['trait'])}::{one['name']} = {self.shown(one['inner']['assoc_type']['type'])}"


def read_api(files: list[Path]) -> Api:
    api: Api = defaultdict(set)
    for crate in map(Crate, files):
        [root] = crate.items([crate.document["root"]])
        for path, fact in crate.facts(root["name"].removeprefix("highwater_"), root):
            api[path].add(fact)
    return api


def faults(released: Api, present: Api) -> Iterator[str]:
    for path, facts in released.items():
        if path not in present:
            yield f"{path} is released, and must stay"
        elif lost := facts - present[path]:
            yield f"{path} is released with {sorted(lost)}; it now has {sorted(present[path] - facts)}"
    # A released type may get a second path.
    known = [(path.rsplit("::")[-1], present.get(path)) for path in released]
    for path in sorted(present.keys() - released.keys()):
        facts = present[path]
        has_named_fields = any(fact.partition(": ")[0].isidentifier() for fact in facts if ": " in fact)
        could_grow = facts & {"struct", "enum"} or ("variant" in facts and has_named_fields)
        is_closed = could_grow and any(fact.startswith("exhaustive with") for fact in facts)
        if is_closed and (path.rsplit("::")[-1], facts) not in known:
            yield f"{path} is new, so it must be non_exhaustive, or not public"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="write the list")
    parser.add_argument("list", type=Path)
    parser.add_argument("json", type=Path, nargs="+")
    arguments = parser.parse_args()
    present = read_api(arguments.json)
    if arguments.record:
        arguments.list.write_text("".join("; ".join([path, *sorted(present[path])]) + "\n" for path in sorted(present)))
    rows = (line.split("; ") for line in arguments.list.read_text().splitlines())
    released = {path: set(facts) for path, *facts in rows}
    if found := list(faults(released, present)):
        sys.exit("\n".join(found))
    print(f"all {len(released)} released items are kept, and {len(present) - len(released)} are new")


if __name__ == "__main__":
    main()

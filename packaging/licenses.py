"""Prints the licences of all code of others in the static binary. Each text appears once.

Called by packaging/release: licenses.py ARCHITECTURE GLIBC_VERSION
"""

import json
import re
import subprocess
import sys
from pathlib import Path

ARCHITECTURE, GLIBC = sys.argv[1:]
TARGET = f"{ARCHITECTURE}-unknown-linux-gnu"
LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-._](?!.*\.rs$).*)?$", re.IGNORECASE)


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates():
    tree = output("cargo", "tree", "--locked", "--package=highwater", "--no-default-features",
                  f"--target={TARGET}", "--edges=normal,no-proc-macro",
                  "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={TARGET}"))
    crates = [crate for crate in metadata["packages"] if crate["source"] and (crate["name"], "v" + crate["version"]) in linked]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def licence_files(crate):
    """Also those in subfolders: ring and zstd-sys contain C libraries with licences of their own."""
    files = Path(crate["manifest_path"]).parent.rglob("*")
    return sorted(file for file in files if LICENCE_FILE.match(file.name) and file.is_file())


def main():
    texts = {}

    def add(user, file):
        text = Path(file).read_text(encoding="utf-8", errors="replace").strip()
        texts.setdefault(text, {})[user] = None

    print(f"""The highwater binary contains the following code of others. Where a licence offers a choice, we use Apache-2.0,
or else MIT or BSD.

The GNU C Library is linked statically, under the LGPL 2.1 or later. Its source is Debian's source package
glibc {GLIBC}. To use another version, build Highwater's source with it: `packaging/release` links the binary.
""")
    print(f"glibc {GLIBC}: LGPL-2.1-or-later")
    add("glibc", "/usr/share/doc/libc6/copyright")
    add("glibc", "/usr/share/common-licenses/LGPL-2.1")
    print("libgcc: GPL-3.0-or-later WITH GCC-exception-3.1")
    print(f"Rust's standard library {output('rustc', '--version').split()[1]}: MIT OR Apache-2.0, by the Rust Project contributors")
    for crate in linked_crates():
        name, files = f"{crate['name']} {crate['version']}", licence_files(crate)
        # Without a file of its own, the standard text of the licence applies. Other crates bring that text.
        authors = ", by " + ", ".join(crate["authors"]) if crate["authors"] and not files else ""
        print(f"{name}: {crate['license']}{authors}")
        for file in files:
            add(name, file)
    for text, users in texts.items():
        print("", "=" * 100, *users, "=" * 100, "", text, sep="\n")


main()

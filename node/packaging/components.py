"""Lists what the program is built from, from Cargo's metadata.

    components.py bom       the bill of materials, as CycloneDX 1.6 (JSON)
    components.py licenses  the license texts of all libraries in the program

A further argument names another program than `exequatur`.
Both are the same for the same sources. The time in the bill of materials is SOURCE_DATE_EPOCH.
"""

import datetime
import hashlib
import json
import os
import re
import subprocess
import sys
import tomllib
import uuid
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = sys.argv[2] if len(sys.argv) > 2 else "exequatur"
LICENSE_FILE = re.compile(r"(LICEN[CS]E|COPYING|COPYRIGHT|NOTICE)([.-].*)?", re.IGNORECASE)
# Folders of vendored C code that is not compiled into the program.
NOT_COMPILED = {"benches", "examples", "fuzz", "test", "tests", "third_party", "util"}


def cargo(*arguments):
    """Returns the output of a cargo command."""
    command = [os.environ.get("CARGO", "cargo"), *arguments, "--locked"]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def packages_of(edges):
    """Returns the names and versions of the packages that these kinds of dependencies lead to."""
    tree = cargo("tree", "--package", PROGRAM, "--prefix", "none", "--edges", edges)
    return {tuple(line.split()[:2]) for line in tree.splitlines() if line}


def key(package):
    """Returns a package as `cargo tree` shows it."""
    return package["name"], f"v{package['version']}"


class Components:
    """The packages of the program, and of the tools that take part in its build."""

    def __init__(self):
        metadata = json.loads(cargo("metadata", "--format-version", "1"))
        self.linked = packages_of("normal,no-proc-macro")
        used = self.linked | packages_of("normal,build")
        packages = (package for package in metadata["packages"] if key(package) in used)
        self.packages = sorted(packages, key=key)
        self.nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
        lock = tomllib.loads((ROOT / "Cargo.lock").read_text(encoding="utf-8"))
        self.checksums = {
            (package["name"], package["version"]): package.get("checksum")
            for package in lock["package"]
        }

    def bill_of_materials(self):
        """Returns the document. https://cyclonedx.org/docs/1.6/json/"""
        (program,) = [package for package in self.packages if package["name"] == PROGRAM]
        others = [package for package in self.packages if package is not program]
        document = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "version": 1,
            "metadata": {
                "timestamp": time_of_release(),
                "component": self.component(program) | {"type": "application"},
            },
            "components": [self.component(package) for package in others],
            "dependencies": self.dependencies(),
        }
        name = json.dumps(document, sort_keys=True)
        return {"serialNumber": uuid.uuid5(uuid.NAMESPACE_OID, name).urn} | document

    def component(self, package):
        """Returns a package as a component."""
        name, version = package["name"], package["version"]
        component = {
            "type": "library",
            "bom-ref": reference(package),
            "name": name,
            "version": version,
            # The program does not contain what only its build uses.
            "scope": "required" if key(package) in self.linked else "excluded",
        }
        if package.get("description"):
            component["description"] = " ".join(package["description"].split())
        if checksum := self.checksums[name, version]:
            component["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        if package.get("license"):
            # Old packages separate alternatives with a slash.
            expression = re.sub(r"\s*/\s*", " OR ", package["license"])
            component["licenses"] = [{"expression": expression}]
        if package["source"]:
            component["purl"] = reference(package)
        if package.get("repository"):
            component["externalReferences"] = [{"type": "vcs", "url": package["repository"]}]
        return component

    def dependencies(self):
        """Returns which component uses which others."""
        references = {package["id"]: reference(package) for package in self.packages}
        graph = []
        for package in self.packages:
            edges = self.nodes[package["id"]]["deps"]
            uses = {
                references[edge["pkg"]]
                for edge in edges
                if edge["pkg"] in references
                and any(kind["kind"] != "dev" for kind in edge["dep_kinds"])
            }
            graph.append({"ref": reference(package), "dependsOn": sorted(uses)})
        return graph

    def licenses(self):
        """Returns each license text once, below the names of the packages that have it."""
        owners = {}
        for package in self.packages:
            if key(package) not in self.linked or not package["source"]:
                continue
            texts = license_texts(Path(package["manifest_path"]).parent)
            for text in texts or [f"License: {package['license']}\n"]:
                owners.setdefault(text, []).append(f"{package['name']} {package['version']}")
        rule = "=" * 80
        parts = [f"{rule}\n{', '.join(names)}\n{rule}\n\n{text}" for text, names in owners.items()]
        return "\n".join(parts)


def reference(package):
    """Returns the package URL. https://github.com/package-url/purl-spec"""
    return f"pkg:cargo/{package['name']}@{package['version']}"


def license_texts(folder):
    """Returns the license texts in a package, also those of the C code in it."""
    texts = {}
    for path in sorted(folder.rglob("*")):
        inside = path.relative_to(folder)
        if NOT_COMPILED.isdisjoint(inside.parts) and LICENSE_FILE.fullmatch(path.name):
            if path.is_file():
                text = path.read_text(encoding="utf-8", errors="replace")
                # Many packages have the same text with other spaces.
                texts.setdefault(hashlib.sha256("".join(text.split()).encode()).digest(), text)
    return list(texts.values())


def time_of_release():
    """Returns SOURCE_DATE_EPOCH as RFC 3339."""
    seconds = int(os.environ["SOURCE_DATE_EPOCH"])
    time = datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc)
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")


def main():
    wanted = sys.argv[1:2]
    if wanted == ["bom"]:
        json.dump(Components().bill_of_materials(), sys.stdout, indent=2, ensure_ascii=False)
        print()
    elif wanted == ["licenses"]:
        sys.stdout.write(Components().licenses())
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main()

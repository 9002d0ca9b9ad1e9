"""Lists what programs can rely on in a set of crates, from rustdoc's JSON.

A *definition* is the namespace and path at which an item is declared, such as `type a::private::Row`.
An *export* has the same form, with a path that programs can write. Signatures name types by the paths of their definitions.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = Any

FORMAT_VERSION = 61
# Stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
NAMESPACES = {
    "function": "value", "constant": "value", "static": "value",
    "macro": "macro", "proc_derive": "macro", "proc_attribute": "macro",
}


@dataclass
class Listing:
    # The definition of each export.
    exports: dict[str, str] = field(default_factory=dict)
    # What each definition offers. A later release may offer more.
    offers: dict[str, list[str]] = field(default_factory=dict)
    # The members that an implementation of each trait must have. A later release may require fewer.
    requires: dict[str, list[str]] = field(default_factory=dict)


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of one of rustdoc's enums."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


class Item:
    """An item as one crate sees it. If another crate declares it, only its path is known."""

    def __init__(self, crate: Json, number: int | str) -> None:
        self.crate = crate
        self.json = crate["index"].get(str(number), {"name": None, "inner": "external"})
        self.name = self.json["name"]
        self.kind, self.inner = tagged(self.json["inner"])
        summary = crate["paths"].get(str(number), {"path": [], "kind": self.kind})
        if self.kind == "proc_macro":
            # Rustdoc gives these no path. They are always at the root of their crate.
            summary = {"path": [Item(crate, crate["root"]).name, self.name], "kind": "macro"}
        self.path = "::".join(summary["path"])
        self.definition = f"{NAMESPACES.get(summary['kind'], 'type')} {self.path}"

    def children(self, numbers: list[int | None]) -> list[Item]:
        return [Item(self.crate, number) for number in numbers if number is not None]

    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]


class Workspace:
    """The crates, with the re-exports between them resolved."""

    def __init__(self, files: list[Path]) -> None:
        self.roots = []
        self.declared = {}
        for file in files:
            crate = json.loads(file.read_bytes())
            if crate["format_version"] != FORMAT_VERSION:
                raise SystemExit(
                    f"semver: rustdoc wrote format {crate['format_version']}, not {FORMAT_VERSION}: "
                    "use the `rust-version` of Cargo.toml"
                )
            self.roots.append(Item(crate, crate["root"]))
            for number in crate["index"]:
                item = Item(crate, number)
                if item.path and item.json["crate_id"] == 0:
                    self.declared[item.definition] = item

    def resolve(self, crate: Json, number: int) -> Item:
        item = Item(crate, number)
        return self.declared.get(item.definition, item)

    def names(self, scope: Item, importers: tuple[Json, ...] = ()) -> dict[tuple[str, str], Item]:
        """The public items of a module or the variants of an enum, by namespace and name."""
        if scope.kind == "external":
            return {("type", f"{{{scope.path}::*}}"): scope}
        named = {}
        globbed = {}
        for child in scope.children(scope.inner["variants" if scope.kind == "enum" else "items"]):
            if child.kind != "use":
                named[child.definition.split()[0], child.name] = child
                continue
            target = self.resolve(scope.crate, child.inner["id"])
            if not child.inner["is_glob"]:
                named[target.definition.split()[0], child.inner["name"]] = target
            elif target.json not in importers:
                globbed.update(self.names(target, (*importers, scope.json)))
        return globbed | named

    def exports(self, module: Item, path: str, parents: tuple[str, ...] = ()) -> Iterator[tuple[str, Item]]:
        for (namespace, name), item in self.names(module).items():
            yield f"{namespace} {path}::{name}", item
            if item.kind == "module" and item.path not in parents:
                yield from self.exports(item, f"{path}::{name}", (*parents, module.path))

    def listing(self) -> Listing:
        listing = Listing()
        for root in self.roots:
            for export, item in [(root.definition, root), *self.exports(root, root.name)]:
                listing.exports[export] = item.definition
                if item.definition not in listing.offers:
                    listing.offers[item.definition] = sorted(set(offers(item, Printer(self, item.crate))))
                if item.kind == "trait":
                    members = item.children(item.inner["items"])
                    listing.requires[item.definition] = sorted(member.name for member in members if is_required(member))
        return listing


@dataclass
class Printer:
    """Writes types and signatures without the names of parameters, and with the workspace's aliases expanded."""

    workspace: Workspace
    crate: Json
    # The values of `Self` and of an alias's parameters.
    substitutions: dict[str, str] = field(default_factory=dict)

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        match kind:
            case "primitive" | "generic" | "lifetime" | "outlives" | "param":
                return self.substitutions.get(inner) or inner
            case "type":
                return self.type(inner)
            case "const" | "constant":
                return inner["expr"]
            case "resolved_path":
                return self.path(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = self.type({"lifetime": inner["lifetime"]}) + " " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "function_pointer":
                return self.function("", inner)
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = sorted(self.path(bound["trait"]) for bound in inner["traits"])
                lifetimes = [self.type({"lifetime": inner["lifetime"]})] if inner["lifetime"] else []
                return f"dyn {' + '.join(traits + lifetimes)}"
            case "qualified_path":
                owner = f"<{self.type(inner['self_type'])} as {self.path(inner['trait'])}>"
                return f"{owner}::{inner['name']}{angled(self.arguments(inner['args']))}"
            case "trait_bound":
                return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
            case "use":
                return f"use<{', '.join(map(self.type, inner))}>"
        raise ValueError(f"unknown kind of type: {value}")

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(sorted(map(self.type, bounds)))

    def path(self, path: Json) -> str:
        item = self.workspace.resolve(self.crate, path["id"])
        arguments = self.arguments(path["args"])
        if item.kind != "type_alias":
            return (item.path or path["path"]) + angled(arguments)
        alias = Printer(self.workspace, item.crate)
        for parameter in item.inner["generics"]["params"]:
            kind, inner = tagged(parameter["kind"])
            if arguments:
                alias.substitutions[parameter["name"]] = arguments.pop(0)
            elif kind == "type":
                alias.substitutions[parameter["name"]] = alias.type(inner["default"])
        return alias.type(item.inner["type"])

    def arguments(self, arguments: Json) -> list[str]:
        if arguments is None:
            return []
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return [self.type({"tuple": inner["inputs"]}) + self.output(inner["output"])]
        parts = [self.type(argument) for argument in inner["args"]]
        for constraint in inner["constraints"]:
            kind, binding = tagged(constraint["binding"])
            value = f" = {self.type(binding)}" if kind == "equality" else f": {self.bounds(binding)}"
            parts.append(constraint["name"] + value)
        return parts

    def output(self, output: Json) -> str:
        return f" -> {self.type(output)}" if output else ""

    def generics(self, generics: Json) -> str:
        """The parameters, and then all bounds, whether they are written inline or after `where`."""
        names = []
        bounds = []
        for parameter in generics["params"]:
            name = parameter["name"]
            kind, inner = tagged(parameter["kind"])
            if kind == "lifetime":
                names.append(name)
                bounds += [f"{name}: {other}" for other in inner["outlives"]]
            elif kind == "const":
                default = f" = {inner['default']}" if inner["default"] else ""
                names.append(f"const {name}: {self.type(inner['type'])}{default}")
            elif not inner["is_synthetic"]:
                names.append(f"{name} = {self.type(inner['default'])}" if inner["default"] else name)
                bounds += [f"{name}: {self.type(bound)}" for bound in inner["bounds"]]
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "lifetime_predicate":
                bounds += [f"{inner['lifetime']}: {other}" for other in inner["outlives"]]
            else:
                bounds += [f"{self.type(inner['type'])}: {self.type(bound)}" for bound in inner["bounds"]]
        return angled(names + sorted(bounds))

    def function(self, name: str, function: Json) -> str:
        header = function["header"]
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if header[f"is_{word}"])
        if header["abi"] != "Rust":
            qualifiers += f"extern {tagged(header['abi'])[0]} "
        inputs = [("self: " if label == "self" else "") + self.type(value) for label, value in function["sig"]["inputs"]]
        return f"{qualifiers}fn {name}({', '.join(inputs)}){self.output(function['sig']['output'])}"


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.inner[default]


def offers(item: Item, printer: Printer, name: str = "") -> Iterator[str]:
    """What programs can rely on in an item. Only members have a `name`, since an export can rename any other item."""
    inner = item.inner
    match item.kind:
        case "function":
            yield printer.function(name + printer.generics(inner["generics"]), inner)
            if inner["header"]["is_const"]:
                yield f"const fn {name}"
        case "constant" | "assoc_const":
            yield f"const {name}: {printer.type(inner['type'])}"
        case "static":
            yield f"static{' mut' if inner['is_mutable'] else ''}: {printer.type(inner['type'])}"
        case "type_alias" | "assoc_type":
            value = f" = {printer.type(inner['type'])}" if inner["type"] else f": {printer.bounds(inner['bounds'])}"
            yield f"type {name}{printer.generics(inner['generics'])}{value}"
        case "struct":
            yield f"struct{printer.generics(inner['generics'])}"
            yield from fields(item, printer)
            yield from implementations(item.children(inner["impls"]), printer)
        case "enum":
            yield f"enum{printer.generics(inner['generics'])}"
            variants = item.children(inner["variants"])
            if item.is_exhaustive():
                yield f"exactly the variants {', '.join(sorted(variant.name for variant in variants))}"
            for variant in variants:
                yield f"variant {variant.name}"
                yield from (f"variant {variant.name} with {offer}" for offer in fields(variant, printer))
            yield from implementations(item.children(inner["impls"]), printer)
        case "trait":
            keyword = "unsafe trait" if inner["is_unsafe"] else "trait"
            yield f"{keyword}{printer.generics(inner['generics'])}: {printer.bounds(inner['bounds']) or 'no supertraits'}"
            if inner["is_dyn_compatible"]:
                yield "use as dyn"
            for member in item.children(inner["items"]):
                yield from offers(member, printer, member.name)
            yield from implementations(item.children(inner["implementations"]), printer)
        case "proc_macro":
            yield f"{inner['kind']} macro"
            yield from (f"attribute {helper}" for helper in inner["helpers"])
        case "external":
            yield f"re-export of {item.path}"
        case "module" | "macro" | "variant":
            yield item.kind
        case _:
            raise ValueError(f"unknown kind of item: {item.kind} {item.path}")


def fields(item: Item, printer: Printer) -> Iterator[str]:
    """The public fields of a struct or variant, and its literal if programs can write one."""
    kind, inner = tagged(item.inner["kind"])
    if inner is None:
        public = []
        is_complete = True
        literal = "no fields"
    elif kind == "tuple":
        public = item.children(inner)
        is_complete = None not in inner
        literal = f"exactly the fields ({', '.join(member.name for member in public)})"
    else:
        public = item.children(inner["fields"])
        is_complete = not inner["has_stripped_fields"]
        literal = f"exactly the fields {{{', '.join(sorted(member.name for member in public))}}}"
    yield from (f"field {member.name}: {printer.type(member.inner)}" for member in public)
    if is_complete and item.is_exhaustive():
        yield literal


def implementations(blocks: list[Item], outer: Printer) -> Iterator[str]:
    for block in blocks:
        inner = block.inner
        trait = inner["trait"]
        # A blanket implementation is listed with its trait, not with each type that it covers.
        if inner["blanket_impl"] or inner["is_negative"] or (trait and trait["path"] in UNSTABLE_TRAITS):
            continue
        target = outer.type(inner["for"])
        printer = Printer(outer.workspace, outer.crate, {"Self": target})
        head = f"impl{printer.generics(inner['generics'])} {printer.path(trait) + ' for ' if trait else ''}{target}"
        if trait:
            yield head
        for member in block.children(inner["items"]):
            if not trait or member.kind == "assoc_type":
                yield from (f"{head} {{ {offer} }}" for offer in offers(member, printer, member.name))

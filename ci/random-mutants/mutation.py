"""Lists the places of a crate that can be mutated, and puts mutants behind the switches of switch.rs."""

import collections
import hashlib
from dataclasses import dataclass
from pathlib import Path

import tree_sitter
import tree_sitter_rust

PARSER = tree_sitter.Parser(tree_sitter.Language(tree_sitter_rust.language()))

COMPARISONS = {"<": ["<=", ">="], "<=": ["<", ">"], ">": [">=", "<="], ">=": [">", "<"], "==": ["!="], "!=": ["=="]}
ARITHMETIC = {"+": "-", "-": "+", "*": "/", "/": "*", "%": "/", "&": "|", "|": "&", "^": "|", "<<": ">>", ">>": "<<"}
LOGICAL = {"&&": "||", "||": "&&"}
OPERATORS = ARITHMETIC | {f"{old}=": f"{new}=" for old, new in ARITHMETIC.items()}
# A switch cannot change what the compiler evaluates.
CONSTANT = {"const_item", "static_item", "const_block", "array_type", "enum_item"}


def digest(value):
    return hashlib.sha256(repr(value).encode()).hexdigest()[:10]


@dataclass(eq=False)
class Mutant:
    file: Path
    node: tree_sitter.Node
    # A macro of switch.rs, or "statement".
    kind: str
    # The new operator, or what becomes of a condition.
    variant: str = ""
    # A hash that survives edits elsewhere, so that a survivor can be retried with a new test.
    id: str = ""

    def operator(self):
        return self.node.children[0] if self.kind == "negation" else self.node.child_by_field_name("operator")

    def function(self):
        node = self.node
        while node.type != "function_item" and node.parent:
            node = node.parent
        return node

    def __str__(self):
        place = self.node
        if self.kind == "statement":
            change = "delete"
        elif self.kind == "negation":
            change = "drop the ! of"
        elif self.kind == "condition":
            change = "negate" if self.variant == "negated" else f"always {self.variant}:"
        else:
            place = self.operator()
            change = f"{place.type} becomes {self.variant} in"
        code = " ".join(self.node.text.decode().split())
        code = code if len(code) <= 100 else code[:99] + "…"
        return f"{self.file}:{place.start_point.row + 1}:{place.start_point.column + 1}  {change} `{code}`"

    def wrapping(self, switch):
        """Returns the text before the node, instead of its operator (or None), and after the node."""
        if self.kind == "statement":
            return f"if !crate::switch::choose({switch}) {{ ", None, " }"
        call = f"crate::switch::{self.kind}!({switch}, "
        if self.kind == "condition":
            return f"{call}{self.variant}, ", None, ")"
        if self.kind == "negation":
            return call, "", ")"
        return f"{call}{self.operator().type}, {self.variant}, ", ",", ")"


def list_lines(node):
    return range(node.start_point.row + 1, node.end_point.row + 2)


def is_excluded(node):
    """Whether a node is test code, or is evaluated at compile time."""
    before = node.prev_named_sibling
    while before and (before.type == "attribute_item" or before.is_extra):
        if before.text.startswith((b"#[cfg(test)", b"#[cfg(all(test", b"#[test]")):
            return True
        before = before.prev_named_sibling
    return node.type in CONSTANT or any(it.type == "function_modifiers" and b"const" in it.text for it in node.children)


def is_condition(node):
    if node.is_extra or node.type in ("let_condition", "let_chain"):
        return False
    return node.parent.type == "let_chain" or node.parent.child_by_field_name("condition") == node


def list_changes(node):
    """Yields the kind and the variants of each place at a node."""
    if is_condition(node):
        yield "condition", ["negated", "true", "false"]
    if node.type in ("binary_expression", "compound_assignment_expr"):
        old = node.child_by_field_name("operator").type
        if old in COMPARISONS:
            yield "comparison", COMPARISONS[old]
        elif old in LOGICAL:
            yield "logical", [LOGICAL[old]]
        else:
            yield "operator", [OPERATORS[old]]
    elif node.type == "unary_expression" and node.text.startswith(b"!"):
        yield "negation", [""]
    elif node.type == "expression_statement" and node.parent.type == "block" and node.text.endswith(b";"):
        # An assertion has no effect in correct code.
        if not node.text.startswith((b"assert", b"debug_assert")):
            yield "statement", [""]


def list_places(root, file):
    """Yields the alternative mutants of each place in a file and in the modules that it declares."""

    def visit(parent, directory):
        for node in parent.named_children:
            if is_excluded(node):
                continue
            for kind, variants in list_changes(node):
                yield [Mutant(file, node, kind, variant) for variant in variants]
            if node.type != "mod_item":
                yield from visit(node, directory)
                continue
            module = directory / node.child_by_field_name("name").text.decode()
            if node.child_by_field_name("body"):
                yield from visit(node, module)
            else:
                flat = module.with_suffix(".rs")
                yield from list_places(root, flat if (root / flat).exists() else module / "mod.rs")

    tree = PARSER.parse((root / file).read_bytes())
    if tree.root_node.has_error:
        raise SyntaxError(f"cannot parse {file}; if it compiles, update tree-sitter-rust")
    yield from visit(tree.root_node, file.parent if file.name in ("lib.rs", "mod.rs") else file.with_suffix(""))


def list_mutants(root, file, seed):
    """Returns one mutant for each place of a crate, in the order of the source. The seed chooses among its variants."""
    mutants = []
    occurrences = collections.Counter()
    for place in list_places(root, file):
        for mutant in place:
            name = mutant.function().child_by_field_name("name")
            key = (
                str(mutant.file),
                name and name.text,
                b"".join(mutant.node.text.split()),
                mutant.kind,
                mutant.variant,
            )
            occurrences[key] += 1
            mutant.id = digest((key, occurrences[key]))
        mutants.append(min(place, key=lambda mutant: digest((seed, mutant.id))))
    return mutants


def render_switch_module(ids):
    """Returns the source of the module `switch`. The position of an id is the number of its switch."""
    names = ", ".join(f'"{id}"' for id in ids)
    return Path(__file__).with_name("switch.rs").read_bytes() + f"const IDS: &[&str] = &[{names}];\n".encode()


def apply(source, mutants, ids):
    """Adds the switches of one file's mutants. Lines keep their numbers, so panics cite the original."""
    pieces = [source[at : at + 1] for at in range(len(source))]
    # From the inside out. A condition encloses a mutant of its own operator.
    for mutant in sorted(mutants, key=lambda it: (len(it.node.text), it.kind == "condition")):
        before, operator, after = mutant.wrapping(ids.index(mutant.id))
        if operator is not None:
            start, end = mutant.operator().byte_range
            pieces[start:end] = [operator.encode()] + [b""] * (end - start - 1)
        start, end = mutant.node.byte_range
        pieces[start] = before.encode() + pieces[start]
        pieces[end - 1] += after.encode()
    return b"".join(pieces)

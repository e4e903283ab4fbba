//! The words with which runtimes report a programming error. They can only make a run fail.

pub(super) const JAVA_NULL_POINTER: &str =
    "Exception in thread \"main\" java.lang.NullPointerException";

/// An error that neither a fault nor `stops_after` excuses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// A memory error, whose report precedes a panic or an abort.
    Memory,
    /// An exception that a program does not raise in order to stop.
    Accident,
    Assertion,
}

const DEFECTS: [(Defect, &str); 27] = [
    // Go
    (Defect::Memory, "panic: runtime error: "),
    (Defect::Memory, "[signal SIG"),
    (Defect::Memory, "SIGSEGV: "),
    (Defect::Memory, "fatal error: concurrent map"),
    // Rust
    (Defect::Memory, "index out of bounds: "),
    (Defect::Memory, "null pointer dereference"),
    (Defect::Memory, "fatal runtime error: stack overflow"),
    // The JVM
    (Defect::Memory, JAVA_NULL_POINTER),
    (Defect::Memory, "#  SIGSEGV "),
    // glibc
    (Defect::Memory, "double free or corruption"),
    (Defect::Memory, "free(): "),
    (Defect::Memory, "malloc(): "),
    (Defect::Memory, "realloc(): "),
    (Defect::Memory, "munmap_chunk(): "),
    (Defect::Memory, "*** stack smashing detected"),
    (Defect::Memory, "*** buffer overflow detected"),
    // Python, Java and Node
    (Defect::Accident, "AttributeError"),
    (Defect::Accident, "IndexError"),
    (Defect::Accident, "IndexOutOfBounds"),
    (Defect::Accident, "KeyError"),
    (Defect::Accident, "NameError"),
    (Defect::Accident, "NullPointer"),
    (Defect::Accident, "ReferenceError"),
    (Defect::Accident, "TypeError"),
    (Defect::Accident, "UnboundLocalError"),
    (Defect::Accident, "ZeroDivisionError"),
    (Defect::Assertion, "AssertionError"),
];

impl Defect {
    /// True if the words of this defect are anywhere in a line.
    pub(super) fn is_mentioned_by(self, line: &str) -> bool {
        DEFECTS
            .iter()
            .any(|(defect, words)| *defect == self && line.contains(words))
    }

    /// True if a line reports this defect. An exception has the form `Class: message`.
    pub fn is_reported_by(self, line: &str) -> bool {
        DEFECTS
            .iter()
            .filter(|(defect, _)| *defect == self)
            .any(|(_, words)| match self {
                Defect::Memory => line.starts_with(words),
                Defect::Accident => line
                    .split_once(": ")
                    .map_or(line, |(class, _)| class)
                    .contains(words),
                Defect::Assertion => line.contains(words),
            })
    }
}

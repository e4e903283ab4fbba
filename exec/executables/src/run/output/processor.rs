//! Recognises the messages of programs that need a newer processor than the default one.

pub const ADVICE: &str = "a program has executed an illegal instruction or reported a missing CPU feature; \
    if it needs AVX, set `cpu` to \"x86-64-v3\" in the system file or in `x-sim`";

/// In lower case, like the other lists.
const MESSAGES: [&str; 4] = [
    // Programs that handle the signal
    "illegal instruction",
    "sigill",
    // glibc
    "isa level is lower",
    // Go
    "v3 microarchitecture",
];
/// These count only with a complaint, because many programs list features when they start.
const FEATURES: [&str; 5] = ["avx", "bmi2", "pclmul", "aes-ni", "x86-64-v3"];
const COMPLAINTS: [&str; 9] = [
    "lack",
    "missing",
    "need",
    "no ",
    "not ",
    "n't ",
    "requir",
    "unsupported",
    "without",
];

pub fn is_error(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let has = |text: &&str| line.contains(text);
    MESSAGES.iter().any(has) || FEATURES.iter().any(has) && COMPLAINTS.iter().any(has)
}

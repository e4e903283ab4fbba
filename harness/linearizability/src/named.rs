//! Enums whose variants have names.

/// Declares an enum whose variants have names on the command line or in reports.
macro_rules! named {
    ($name:ident, $count:expr, $($variant:ident = $text:expr,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($variant,)* }

        impl $name {
            pub const ALL: [$name; $count] = [$($name::$variant,)*];

            /// Returns the variant's name.
            pub fn name(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }

            pub fn of_name(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|one| one.name() == name)
            }
        }
    };
}

pub(crate) use named;

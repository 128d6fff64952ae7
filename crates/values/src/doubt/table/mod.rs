//! The table of all doubts, with a file for each subject. The table in docs/doubts.md is generated from it.
//!
//! A released name never changes, and neither does what a released edition does about a doubt.

use super::Doubt;

/// A row has the constant and the name, the treatment, what happens without the edition, and the remedies as full sentences.
macro_rules! doubts {
    ($($constant:ident $name:literal: $treatment:ident $(($default:literal))?, $meaning:literal,
        $(both: $both:literal)? $(rust: $rust:literal)? $(,)? $(python: $python:literal)?;)*) => {
        impl $crate::doubt::Doubt {
            $(
                #[doc = $meaning]
                pub const $constant: Self = Self(&$crate::doubt::Row {
                    name: $name,
                    meaning: $meaning,
                    treatment: $crate::doubt::Treatment::$treatment $(($default))?,
                    rust: concat!($($both)? $($rust)?),
                    python: concat!($($both)? $($python)?),
                });
            )*
        }
        pub(super) const ALL: &[$crate::doubt::Doubt] = &[$($crate::doubt::Doubt::$constant),*];
    };
}

mod files;
mod operators;
mod parsing;
mod python;
mod servers;
mod values;

pub(super) const SUBJECTS: &[(&str, &[Doubt])] = &[
    ("operators, clusters and models", operators::ALL),
    ("files, sockets and pushes", files::ALL),
    ("servers and table formats", servers::ALL),
    ("values in other systems", values::ALL),
    ("Python's values", python::ALL),
    ("Python's parsers", parsing::ALL),
];

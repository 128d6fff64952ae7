//! The error of a value that does not fit.

use std::fmt;

use crate::ErrorKind;

/// Why a value cannot be read or written: the names of the fields that lead to it, the reason, and the kind of the error.
#[derive(Debug)]
pub struct Mismatch(Box<(String, String, ErrorKind)>);

pub type Outcome<T> = Result<T, Mismatch>;

impl Mismatch {
    #[cold]
    pub fn new(why: impl fmt::Display) -> Self {
        Mismatch(Box::new((String::new(), why.to_string(), ErrorKind::Program)))
    }

    /// Returns the error for a type that does not fit its field. All records have that fault, so it stops the pipeline.
    #[cold]
    pub fn of_type(why: impl fmt::Display) -> Self {
        Mismatch(Box::new((String::new(), why.to_string(), ErrorKind::Configuration)))
    }

    pub fn kind(&self) -> ErrorKind {
        self.0.2
    }

    #[cold]
    pub fn within(mut self, field: &str) -> Self {
        self.0.0 = format!(".{field}{}", self.0.0);
        self
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.0.strip_prefix('.') {
            Some(path) => write!(f, "field `{path}`: {}", self.0.1),
            None => f.write_str(&self.0.1),
        }
    }
}

impl std::error::Error for Mismatch {}

impl serde::de::Error for Mismatch {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Mismatch::new(why)
    }
}

impl serde::ser::Error for Mismatch {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Mismatch::new(why)
    }
}

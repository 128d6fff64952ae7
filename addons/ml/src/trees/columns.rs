//! What each value of a row means: a number, or the code of a category.

use std::collections::HashMap;

use millpond::{Error, ErrorKind, Result};
use serde_json::Value;

use super::{Library, Trees};
use crate::Input;
use crate::vectors::require;

/// The values of a categorical feature. There are none if the model was trained on their codes.
#[derive(Default)]
pub(super) struct Categories {
    values: Vec<Value>,
    texts: HashMap<String, usize>,
    numbers: HashMap<u64, usize>,
}

impl Categories {
    pub(super) fn new(values: Vec<Value>) -> Self {
        let codes = || values.iter().zip(0..);
        let texts = codes().filter_map(|(value, code)| Some((value.as_str()?.to_owned(), code))).collect();
        let numbers = codes()
            .filter_map(|(value, code)| Some((value.as_f64().or(value.as_bool().map(f64::from))?.to_bits(), code)))
            .collect();
        Categories { values, texts, numbers }
    }
}

impl Trees {
    /// Makes a row from features by their names, and from categories by their values, as `predict` does with a data frame.
    ///
    /// # Errors
    /// A name is unknown, repeated or left out. XGBoost also refuses an unknown category, which LightGBM takes as missing.
    pub fn row<'a>(&self, features: impl IntoIterator<Item = (&'a str, Input<'a>)>) -> Result<Vec<f64>> {
        let refuse = |name: &str, why: &str| {
            Error::new(ErrorKind::Program, format!("the feature `{name}` {why}. The model is {self:?}"))
        };
        require(
            self.feature_names.len() == self.feature_count,
            "the model was trained without names. Pass its features in order",
        )?;
        require(
            self.frame_categories.is_empty(),
            "the file does not say which features its categories belong to, as after ordered ones. Pass their codes",
        )?;
        let mut row = vec![None; self.feature_count];
        for (usual, (name, input)) in features.into_iter().enumerate() {
            let is_it = |at: &usize| {
                self.feature_names.get(*at).is_some_and(|own| {
                    own == name
                        || self.library == Library::LightGbm
                            && own.len() == name.len()
                            && *own == name.replace(' ', "_")
                })
            };
            let at = [usual]
                .into_iter()
                .chain(0..self.feature_count)
                .find(is_it)
                .ok_or_else(|| refuse(name, "is unknown"))?;
            if row[at].replace(self.value_of(at, input).map_err(|why| refuse(name, why))?).is_some() {
                return Err(refuse(name, "is given twice"));
            }
        }
        row.into_iter()
            .zip(&self.feature_names)
            .map(|(value, name)| value.ok_or_else(|| refuse(name, "is left out. Pass NaN if it is missing")))
            .collect()
    }

    fn value_of(&self, feature: usize, input: Input<'_>) -> Result<f64, &'static str> {
        let categories = self.categories.get(&feature).filter(|known| !known.values.is_empty());
        let code = match (input, categories) {
            (Input::Number(number), _) if number.is_nan() || categories.is_none() => return Ok(number),
            (Input::Number(number), Some(known)) if !known.numbers.is_empty() => {
                known.numbers.get(&(number + 0.0).to_bits())
            }
            (Input::Text(text), Some(known)) if !known.texts.is_empty() => known.texts.get(text),
            (Input::Number(_), _) => return Err("must be a text"),
            (Input::Text(_), _) => return Err("must be a number"),
        };
        let missing = (self.library == Library::LightGbm).then_some(f64::NAN);
        code.map(|code| *code as f64).or(missing).ok_or("has a category that the file lacks")
    }

    /// Refuses a model that reads a code differently. Without the values of both, nobody can tell.
    pub(super) fn check_categories(&self, initial: &Trees) -> Result<()> {
        require(
            self.categories.keys().eq(initial.categories.keys()),
            "a feature is a category in it or in the initial model, but not in both",
        )?;
        let [new, old] = [self, initial].map(|trees| {
            Vec::from_iter(
                trees
                    .categories
                    .values()
                    .map(|known| &known.values)
                    .chain(&trees.frame_categories)
                    .filter(|values| !values.is_empty()),
            )
        });
        require(
            new.len() == old.len(),
            "it does not list the categories of the same features as the initial model. Train it on a data frame, and wait until its file is complete",
        )?;
        let is_same = |(new, old): (&Value, &Value)| new == old || old.is_null();
        let keeps_codes =
            new.iter().zip(old).all(|(new, old)| new.len() >= old.len() && new.iter().zip(old).all(is_same));
        require(
            keeps_codes,
            "its categories have other codes than those of the initial model. Add new categories at the end",
        )
    }
}

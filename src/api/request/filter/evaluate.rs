//! Item × Comparison → whether it is met: a serde serializer that goes down one path of an item and compares what is
//! there. What is beside the path is not serialised at all.

use std::fmt;

use serde::ser::{Impossible, SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};

use crate::request::filter::compile::{CompiledComparison, FilterPredicate, SelectorStep};

/// Whether an item meets a comparison.
///
/// # Errors
/// [`SchemaMismatchError`], where what is there is of another type than was expected: a bug in a shape.
pub(in crate::request::filter) fn evaluate_comparison<T: Serialize>(
    item: &T,
    comparison: &CompiledComparison,
) -> Result<bool, SchemaMismatchError> {
    item.serialize(FilterEvaluator {
        steps: &comparison.steps,
        goal: EvaluationGoal::Satisfies(comparison),
    })
}

/// That an item is not of the shape that a filter was read for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaMismatchError(String);

impl fmt::Display for SchemaMismatchError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "a filter met what its shape does not have: {}", self.0)
    }
}

impl std::error::Error for SchemaMismatchError {}

impl serde::ser::Error for SchemaMismatchError {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

/// A walk through an item.
#[derive(Clone, Copy)]
struct FilterEvaluator<'c> {
    /// The names that are still to be found.
    steps: &'c [SelectorStep],
    /// What is asked of what is there.
    goal: EvaluationGoal<'c>,
}

/// What is asked at the end of a walk.
#[derive(Clone, Copy)]
enum EvaluationGoal<'c> {
    /// Whether it meets a comparison.
    Satisfies(&'c CompiledComparison),
    /// Whether it is this text: an element of a list, or the key of a map.
    Equals(&'c str),
}

impl<'c> FilterEvaluator<'c> {
    /// Turns what a test came to into what was asked.
    fn apply_negation(self, outcome: bool) -> bool {
        match self.goal {
            EvaluationGoal::Satisfies(comparison) => outcome != comparison.is_negated,
            EvaluationGoal::Equals(_) => outcome,
        }
    }

    fn visit_str(self, found: &str) -> Result<bool, SchemaMismatchError> {
        let outcome = match (self.steps, self.goal) {
            ([], EvaluationGoal::Equals(text)) => text == found,
            ([], EvaluationGoal::Satisfies(comparison)) => match &comparison.predicate {
                FilterPredicate::EqualsString(text) => text == found,
                FilterPredicate::Contains(text) => found.contains(text.as_str()),
                FilterPredicate::Matches(regex) => regex.is_match(found),
                FilterPredicate::EqualsNumber(_)
                | FilterPredicate::EqualsBool(_)
                | FilterPredicate::Empty => return schema_mismatch("a text"),
            },
            ([_, ..], _) => return schema_mismatch("a text"),
        };
        Ok(self.apply_negation(outcome))
    }

    fn visit_number(self, found: Option<i64>) -> Result<bool, SchemaMismatchError> {
        match (self.steps, self.goal) {
            (
                [],
                EvaluationGoal::Satisfies(CompiledComparison {
                    predicate: FilterPredicate::EqualsNumber(number),
                    ..
                }),
            ) => Ok(self.apply_negation(found == Some(*number))),
            _ => schema_mismatch("a number"),
        }
    }

    /// What JSON shows as `null`: nothing was stated.
    fn visit_null(self) -> Result<bool, SchemaMismatchError> {
        match (self.steps, self.goal) {
            ([step, ..], _) => Ok(step.result_if_absent),
            ([], EvaluationGoal::Satisfies(comparison)) => match comparison.predicate {
                FilterPredicate::Empty => Ok(self.apply_negation(true)),
                FilterPredicate::Contains(_) => Ok(self.apply_negation(false)),
                FilterPredicate::EqualsString(_)
                | FilterPredicate::EqualsNumber(_)
                | FilterPredicate::EqualsBool(_)
                | FilterPredicate::Matches(_) => schema_mismatch("nothing"),
            },
            ([], EvaluationGoal::Equals(_)) => schema_mismatch("nothing"),
        }
    }

    fn begin_compound(self) -> CompoundEvaluator<'c> {
        CompoundEvaluator { evaluator: self, found: false, outcome: None, count: 0 }
    }

    /// Whether a text is the one that a list or map shall have.
    fn is_searched_element<T: Serialize + ?Sized>(
        self,
        found: &T,
    ) -> Result<bool, SchemaMismatchError> {
        match self.goal {
            EvaluationGoal::Satisfies(CompiledComparison {
                predicate: FilterPredicate::Contains(text),
                ..
            }) => {
                found.serialize(FilterEvaluator { steps: &[], goal: EvaluationGoal::Equals(text) })
            }
            EvaluationGoal::Satisfies(_) | EvaluationGoal::Equals(_) => Ok(false),
        }
    }
}

fn schema_mismatch<T>(found_type: &str) -> Result<T, SchemaMismatchError> {
    Err(SchemaMismatchError(found_type.to_owned()))
}

/// A walk inside of a list, a map or an object.
struct CompoundEvaluator<'c> {
    evaluator: FilterEvaluator<'c>,
    /// Whether what was looked for was found among elements or keys; of a map with steps to go: whether the key that
    /// was just met is the next of them.
    found: bool,
    /// What came of the step that was found.
    outcome: Option<bool>,
    /// How many elements or entries there are.
    count: usize,
}

impl CompoundEvaluator<'_> {
    /// What a list or map as a whole comes to.
    fn evaluate_collection(&self) -> Result<bool, SchemaMismatchError> {
        match self.evaluator.goal {
            EvaluationGoal::Satisfies(comparison) => match comparison.predicate {
                FilterPredicate::Empty => Ok(self.evaluator.apply_negation(self.count == 0)),
                FilterPredicate::Contains(_) => Ok(self.evaluator.apply_negation(self.found)),
                FilterPredicate::EqualsString(_)
                | FilterPredicate::EqualsNumber(_)
                | FilterPredicate::EqualsBool(_)
                | FilterPredicate::Matches(_) => schema_mismatch("a list or map"),
            },
            EvaluationGoal::Equals(_) => schema_mismatch("a list or map"),
        }
    }
}

impl SerializeSeq for CompoundEvaluator<'_> {
    type Ok = bool;
    type Error = SchemaMismatchError;

    fn serialize_element<T: Serialize + ?Sized>(
        &mut self,
        element: &T,
    ) -> Result<(), SchemaMismatchError> {
        self.count += 1;
        if !self.found {
            let is_leaf = self.evaluator.steps.is_empty();
            self.found = if is_leaf {
                self.evaluator.is_searched_element(element)?
            } else {
                element.serialize(self.evaluator)?
            };
        }
        Ok(())
    }

    fn end(self) -> Result<bool, SchemaMismatchError> {
        // Any of the elements.
        if self.evaluator.steps.is_empty() { self.evaluate_collection() } else { Ok(self.found) }
    }
}

impl SerializeMap for CompoundEvaluator<'_> {
    type Ok = bool;
    type Error = SchemaMismatchError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), SchemaMismatchError> {
        self.count += 1;
        match self.evaluator.steps {
            [] => self.found = self.found || self.evaluator.is_searched_element(key)?,
            [step, ..] => {
                self.found = key.serialize(FilterEvaluator {
                    steps: &[],
                    goal: EvaluationGoal::Equals(&step.name),
                })?;
            }
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(
        &mut self,
        value: &T,
    ) -> Result<(), SchemaMismatchError> {
        if let ([_, steps @ ..], true) = (self.evaluator.steps, self.found) {
            self.outcome = Some(value.serialize(FilterEvaluator { steps, ..self.evaluator })?);
        }
        Ok(())
    }

    fn end(self) -> Result<bool, SchemaMismatchError> {
        match self.evaluator.steps {
            [] => self.evaluate_collection(),
            [step, ..] => Ok(self.outcome.unwrap_or(step.result_if_absent)),
        }
    }
}

impl SerializeStruct for CompoundEvaluator<'_> {
    type Ok = bool;
    type Error = SchemaMismatchError;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), SchemaMismatchError> {
        if let [step, steps @ ..] = self.evaluator.steps
            && step.name == name
        {
            self.outcome = Some(value.serialize(FilterEvaluator { steps, ..self.evaluator })?);
        }
        Ok(())
    }

    fn end(self) -> Result<bool, SchemaMismatchError> {
        match self.evaluator.steps {
            [] => schema_mismatch("an object"),
            [step, ..] => Ok(self.outcome.unwrap_or(step.result_if_absent)),
        }
    }
}

/// Whole numbers of all widths, as one.
macro_rules! numbers {
    ($($method:ident: $number:ty),*) => {$(
        fn $method(self, number: $number) -> Result<bool, SchemaMismatchError> {
            self.visit_number(i64::try_from(number).ok())
        }
    )*};
}

/// What no item of ours has.
macro_rules! strangers {
    ($($method:ident($($argument:ty),*) -> $answer:ty),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$answer, SchemaMismatchError> {
            schema_mismatch(stringify!($method))
        }
    )*};
}

impl<'c> Serializer for FilterEvaluator<'c> {
    type Ok = bool;
    type Error = SchemaMismatchError;
    type SerializeSeq = CompoundEvaluator<'c>;
    type SerializeMap = CompoundEvaluator<'c>;
    type SerializeStruct = CompoundEvaluator<'c>;
    type SerializeTuple = Impossible<bool, SchemaMismatchError>;
    type SerializeTupleStruct = Impossible<bool, SchemaMismatchError>;
    type SerializeTupleVariant = Impossible<bool, SchemaMismatchError>;
    type SerializeStructVariant = Impossible<bool, SchemaMismatchError>;

    numbers!(
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64
    );

    strangers!(
        serialize_f32(f32) -> bool,
        serialize_f64(f64) -> bool,
        serialize_bytes(&[u8]) -> bool,
        serialize_tuple(usize) -> Self::SerializeTuple,
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct,
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant,
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant
    );

    fn serialize_bool(self, found: bool) -> Result<bool, SchemaMismatchError> {
        match (self.steps, self.goal) {
            (
                [],
                EvaluationGoal::Satisfies(CompiledComparison {
                    predicate: FilterPredicate::EqualsBool(expected),
                    ..
                }),
            ) => Ok(self.apply_negation(found == *expected)),
            _ => schema_mismatch("a truth"),
        }
    }

    fn serialize_char(self, character: char) -> Result<bool, SchemaMismatchError> {
        self.visit_str(character.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, text: &str) -> Result<bool, SchemaMismatchError> {
        self.visit_str(text)
    }

    fn serialize_none(self) -> Result<bool, SchemaMismatchError> {
        self.visit_null()
    }

    fn serialize_unit(self) -> Result<bool, SchemaMismatchError> {
        self.visit_null()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<bool, SchemaMismatchError> {
        self.visit_null()
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
    ) -> Result<bool, SchemaMismatchError> {
        self.visit_str(name)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, SchemaMismatchError> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<bool, SchemaMismatchError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<bool, SchemaMismatchError> {
        schema_mismatch("a variant")
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq, SchemaMismatchError> {
        Ok(self.begin_compound())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, SchemaMismatchError> {
        Ok(self.begin_compound())
    }

    fn serialize_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStruct, SchemaMismatchError> {
        Ok(self.begin_compound())
    }
}

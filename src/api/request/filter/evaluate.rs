//! Evaluates a filter comparison such as `Service.Port == 80` against any `Serialize` item. A
//! custom serde serializer descends only into the fields that the selector names, so no JSON is
//! built.

use std::fmt;

use serde::ser::{Impossible, SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};

use crate::request::filter::compile::{CompiledComparison, FilterPredicate, SelectorStep};

/// Returns whether an item satisfies a comparison.
///
/// # Errors
/// Returns an error if the selected value has an unexpected type, which indicates a bug in the
/// schema.
pub(in crate::request::filter) fn evaluate_comparison<T: Serialize>(
    item: &T,
    comparison: &CompiledComparison,
) -> Result<bool, SchemaMismatchError> {
    item.serialize(FilterEvaluator {
        steps: &comparison.steps,
        goal: EvaluationGoal::Satisfies(comparison),
    })
}

/// An item does not match the schema that the filter was compiled for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaMismatchError(String);

impl fmt::Display for SchemaMismatchError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "a filtered item does not match its schema: found {}", self.0)
    }
}

impl std::error::Error for SchemaMismatchError {}

impl serde::ser::Error for SchemaMismatchError {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

/// A serde serializer that descends into the field that a selector such as `Service.Port` names,
/// and returns the comparison's result instead of serialized data.
#[derive(Clone, Copy)]
struct FilterEvaluator<'c> {
    /// The selector segments that remain to be followed.
    steps: &'c [SelectorStep],
    goal: EvaluationGoal<'c>,
}

/// The test to apply to the value at the end of the selector.
#[derive(Clone, Copy)]
enum EvaluationGoal<'c> {
    Satisfies(&'c CompiledComparison),
    /// The visited list element or map key must equal this string.
    Equals(&'c str),
}

impl<'c> FilterEvaluator<'c> {
    /// Inverts `outcome` if the comparison is negated.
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
                | FilterPredicate::Empty => return fail_with_schema_mismatch("a string"),
            },
            ([_, ..], _) => return fail_with_schema_mismatch("a string"),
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
            _ => fail_with_schema_mismatch("a number"),
        }
    }

    /// Handles a value that serializes to JSON `null`, which is treated as absent.
    fn visit_null(self) -> Result<bool, SchemaMismatchError> {
        match (self.steps, self.goal) {
            ([step, ..], _) => Ok(step.result_if_absent),
            ([], EvaluationGoal::Satisfies(comparison)) => match comparison.predicate {
                FilterPredicate::Empty => Ok(self.apply_negation(true)),
                FilterPredicate::Contains(_) => Ok(self.apply_negation(false)),
                FilterPredicate::EqualsString(_)
                | FilterPredicate::EqualsNumber(_)
                | FilterPredicate::EqualsBool(_)
                | FilterPredicate::Matches(_) => fail_with_schema_mismatch("null"),
            },
            ([], EvaluationGoal::Equals(_)) => fail_with_schema_mismatch("null"),
        }
    }

    fn begin_list_map_or_struct(self) -> CompoundEvaluator<'c> {
        CompoundEvaluator { evaluator: self, found: false, outcome: None, count: 0 }
    }

    /// Returns whether a list element or map key is the one that a `Contains` predicate searches
    /// for.
    fn equals_contains_operand<T: Serialize + ?Sized>(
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

fn fail_with_schema_mismatch<T>(found_type: &str) -> Result<T, SchemaMismatchError> {
    Err(SchemaMismatchError(found_type.to_owned()))
}

/// Evaluation state inside a list, map or struct.
struct CompoundEvaluator<'c> {
    evaluator: FilterEvaluator<'c>,
    /// For a list or map that the selector ends at: whether it contains the searched element or
    /// key. For a list that the selector continues into: whether any element matched. For a map
    /// that it continues into: whether the current key is the selected one.
    found: bool,
    /// The comparison's result inside the selected struct field or map entry. `None` until that
    /// field or entry has been visited.
    outcome: Option<bool>,
    /// The number of elements or entries seen so far.
    count: usize,
}

impl CompoundEvaluator<'_> {
    /// Applies the predicate to the list or map as a whole.
    fn evaluate_collection(&self) -> Result<bool, SchemaMismatchError> {
        match self.evaluator.goal {
            EvaluationGoal::Satisfies(comparison) => match comparison.predicate {
                FilterPredicate::Empty => Ok(self.evaluator.apply_negation(self.count == 0)),
                FilterPredicate::Contains(_) => Ok(self.evaluator.apply_negation(self.found)),
                FilterPredicate::EqualsString(_)
                | FilterPredicate::EqualsNumber(_)
                | FilterPredicate::EqualsBool(_)
                | FilterPredicate::Matches(_) => fail_with_schema_mismatch("a list or map"),
            },
            EvaluationGoal::Equals(_) => fail_with_schema_mismatch("a list or map"),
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
                self.evaluator.equals_contains_operand(element)?
            } else {
                element.serialize(self.evaluator)?
            };
        }
        Ok(())
    }

    fn end(self) -> Result<bool, SchemaMismatchError> {
        // If the selector ends at this list, test the list itself. If it continues into the
        // elements, as in `Checks.Status`, the list matches if any element does.
        if self.evaluator.steps.is_empty() { self.evaluate_collection() } else { Ok(self.found) }
    }
}

impl SerializeMap for CompoundEvaluator<'_> {
    type Ok = bool;
    type Error = SchemaMismatchError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), SchemaMismatchError> {
        self.count += 1;
        match self.evaluator.steps {
            [] => self.found = self.found || self.evaluator.equals_contains_operand(key)?,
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
            [] => fail_with_schema_mismatch("an object"),
            [step, ..] => Ok(self.outcome.unwrap_or(step.result_if_absent)),
        }
    }
}

/// Implements the integer serializer methods by converting to `i64`.
macro_rules! numbers {
    ($($method:ident: $number:ty),*) => {$(
        fn $method(self, number: $number) -> Result<bool, SchemaMismatchError> {
            self.visit_number(i64::try_from(number).ok())
        }
    )*};
}

/// Implements the serializer methods for types that no filterable item contains, as errors.
macro_rules! unsupported_types {
    ($($method:ident($($argument:ty),*) -> $answer:ty),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$answer, SchemaMismatchError> {
            fail_with_schema_mismatch(stringify!($method))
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

    unsupported_types!(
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
            _ => fail_with_schema_mismatch("a boolean"),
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
        fail_with_schema_mismatch("a variant")
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq, SchemaMismatchError> {
        Ok(self.begin_list_map_or_struct())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, SchemaMismatchError> {
        Ok(self.begin_list_map_or_struct())
    }

    fn serialize_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStruct, SchemaMismatchError> {
        Ok(self.begin_list_map_or_struct())
    }
}

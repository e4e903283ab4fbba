//! Counts how often a history has put each property to the test.

use crate::property::Property;
use std::collections::BTreeMap;

/// A reason for which the checker accepts a response or a notification without deciding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
pub enum Exemption {
    /// A write may fail with `QuotaExceeded` until the last moment at which a disk was low.
    LowDiskRejection,
    /// The checker does not model the usage of quotas.
    UnmodelledQuota,
    /// The checker does not model the limits on the size of a transaction and on watches.
    UnmodelledLimit,
    /// A server may reject any ACL except the few that every server accepts.
    UnmodelledAcl,
    /// The access depends on an identity that the client may or may not have had.
    UncertainIdentity,
    /// The servers write the node themselves, so its data and Stat are unknown.
    ServerWrittenNode,
    /// The history does not show whether the watch is registered.
    UncertainWatch,
    /// The notification could have been missing, because the change is uncertain or the node has
    /// had an ACL that is not world-readable.
    OptionalNotification,
}

/// How often each property was evaluated, and how often an exemption applied instead.
///
/// An evaluation is one application of a rule to a response, a notification or an expiry that
/// could have violated it. Orders that the search has abandoned do not count.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Evaluations {
    evaluated: [u64; Property::ALL.len()],
    exempt: BTreeMap<(Property, Exemption), u64>,
}

impl Evaluations {
    pub fn evaluated(&self, property: Property) -> u64 {
        self.evaluated[property as usize]
    }

    /// Returns the exemptions that applied to a property, each with its count.
    pub fn exempt(&self, property: Property) -> impl Iterator<Item = (Exemption, u64)> {
        self.exempt
            .iter()
            .filter(move |((of, _), _)| *of == property)
            .map(|((_, exemption), count)| (*exemption, *count))
    }

    pub(crate) fn count(&mut self, property: Property) {
        self.count_if(true, property);
    }

    pub(crate) fn count_if(&mut self, applies: bool, property: Property) {
        self.evaluated[property as usize] += u64::from(applies);
    }

    pub(crate) fn count_exempt(&mut self, property: Property, exemption: Exemption) {
        *self.exempt.entry((property, exemption)).or_default() += 1;
    }

    pub(crate) fn count_comparison(&mut self, comparison: Comparison) {
        let mut properties = comparison.properties;
        while properties != 0 {
            match Property::ALL[properties.trailing_zeros() as usize] {
                property @ Property::AccessControl if comparison.has_uncertain_access => {
                    self.count_exempt(property, Exemption::UncertainIdentity);
                }
                property @ Property::StatArithmetic if comparison.has_opaque_node => {
                    self.count_exempt(property, Exemption::ServerWrittenNode);
                }
                property => self.count(property),
            }
            properties &= properties - 1;
        }
    }

    pub(crate) fn add(&mut self, other: &Evaluations) {
        for (total, count) in self.evaluated.iter_mut().zip(other.evaluated) {
            *total += count;
        }
        for (key, count) in &other.exempt {
            *self.exempt.entry(*key).or_default() += count;
        }
    }
}

/// The rules that were applied when one response was compared with the tree.
#[derive(Debug, Clone, Copy, Default)]
pub struct Comparison {
    /// One bit for each property.
    properties: u32,
    pub has_uncertain_access: bool,
    pub has_opaque_node: bool,
    /// For a read of the tree, the zxid of the write that the response had to show, or 0.
    pub shown_zxid: Option<i64>,
}

impl Comparison {
    pub fn note(&mut self, property: Property) {
        self.note_if(true, property);
    }

    pub fn note_if(&mut self, applies: bool, property: Property) {
        self.properties |= u32::from(applies) << property as u32;
    }
}

//! Interns values, because histories tend to repeat a few values many times.

use rustc_hash::FxHashMap;
use std::sync::Arc;

/// An interned value. Equal symbols from the same [`Symbols`] table are equal values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Symbol(pub u32);

/// The absence of a value, which is the initial state of a register.
pub const NIL: Symbol = Symbol(0);

/// The table of interned values, as they were written in the file.
#[derive(Debug, Clone)]
pub struct Symbols {
    names: Vec<Arc<str>>,
    numbers: FxHashMap<Arc<str>, Symbol>,
}

impl Default for Symbols {
    fn default() -> Self {
        // Nil has a display name but no lookup entry, because each format spells it differently.
        Symbols {
            names: vec!["nil".into()],
            numbers: FxHashMap::default(),
        }
    }
}

impl Symbols {
    /// Interns `name` and returns its symbol, which is never [`NIL`].
    pub fn number(&mut self, name: &str) -> Symbol {
        if let Some(symbol) = self.numbers.get(name) {
            return *symbol;
        }
        let symbol = Symbol(u32::try_from(self.names.len()).expect("fewer values than 2^32"));
        let name: Arc<str> = name.into();
        self.names.push(name.clone());
        self.numbers.insert(name, symbol);
        symbol
    }

    /// Returns the value as it was written, or `#n` for a symbol that is not in this table.
    pub fn name(&self, symbol: Symbol) -> String {
        match self.names.get(symbol.0 as usize) {
            Some(name) => name.to_string(),
            None => format!("#{}", symbol.0),
        }
    }
}

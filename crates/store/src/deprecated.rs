//! Former names of renamed items, which the `quorate` crate re-exports.

/// Expands to the former methods of the `Store` trait.
macro_rules! former_store_methods {
    () => {
        /// The former name of [`Self::wait_for_capacity`].
        #[deprecated(since = "0.3.0", note = "use `wait_for_capacity`")]
        fn room(&self) -> quorate_host::BoxFuture<'_, ()> {
            self.wait_for_capacity()
        }

        /// The former name of [`Self::metadata`].
        #[deprecated(since = "0.3.0", note = "use `metadata`")]
        fn facts(&self) -> $crate::StoreMetadata {
            self.metadata()
        }
    };
}
pub(crate) use former_store_methods;

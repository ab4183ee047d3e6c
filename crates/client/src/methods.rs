//! Expands the method lists that `quorate_api` generates from the protos into methods of the services.

/// Defines one method per RPC. Pass it to `quorate_api::with_methods!` in a type with a `handle` field.
macro_rules! methods {
    ($($(#[$doc:meta])* $kind:ident $method:ident $path:literal $request:ident $response:ident;)*) => {$(
        $(#[$doc])*
        pub async fn $method(&self, request: v1::$request) -> Result<v1::$response, Error> {
            methods!(@$kind self.handle, $path, request).await
        }
    )*};
    (@write $handle:expr, $path:literal, $request:ident) => {
        $handle.write($request)
    };
    (@read $handle:expr, $path:literal, $request:ident) => {
        $handle.call_leader($path, $request)
    };
}

pub(crate) use methods;

//! The macros that a group of routes is written with. `clients.rs` uses most of them.

/// The routes of a module. Each becomes a type that implements [`crate::Route`], and `GROUP` lists them.
///
/// Behind `for` stands the lowest [`crate::Role`], and then the marks `devices` and `loopback` of [`crate::Callers`]. Every
/// further line of a route is optional:
///
/// | line | meaning | left out |
/// |---|---|---|
/// | `query` | a type from `queries!` | every parameter is refused |
/// | `headers` | request headers that the route reads | |
/// | `body`, `body_optional` | the content of the request | a body is refused |
/// | `answer`, `status` | the content of the answer, and its statuses | no content; 200 |
/// | `other` | statuses with another content | |
/// | `errors` | statuses of errors beyond [`crate::COMMON_ERRORS`] | |
/// | `tolerant` | see [`crate::Operation::tolerant`] | false |
macro_rules! routes {
    ($title:literal; $(
        $(#[doc = $doc:literal])+
        $name:ident = $method:ident $path:literal for $role:ident $(, $mark:ident)* {
            $(query: $query:ty,)?
            $(headers: $headers:expr,)?
            $(body: $body:ty,)?
            $(body_optional: $body_optional:literal,)?
            $(answer: $answer:ty,)?
            $(status: $status:expr,)?
            $(other: [$($other_status:literal => $other:ty),+],)?
            $(errors: $errors:expr,)?
            $(tolerant: $tolerant:literal,)?
        }
    )+) => {
        $(
            $(#[doc = $doc])+
            #[derive(Debug, Clone, Copy)]
            pub struct $name;

            impl $crate::Route for $name {
                type Query = first_type!($($query,)? $crate::Nothing,);
                type Body = first_type!($($body,)? $crate::Nothing,);
                type Answer = first_type!($($answer,)? $crate::Nothing,);

                const OPERATION: $crate::Operation = $crate::Operation {
                    method: stringify!($method),
                    path: $path,
                    callers: $crate::Callers::of($crate::Role::$role)$(.$mark())*,
                    parameters: <Self::Query as $crate::Parameters>::names,
                    takes_body: <Self::Body as $crate::Content>::MEDIA_TYPE.is_some(),
                    tolerant: first_value!($($tolerant,)? false,),
                    #[cfg(feature = "openapi")]
                    details: $crate::openapi::Details {
                        name: stringify!($name),
                        doc: &[$($doc),+],
                        query: <Self::Query as $crate::Parameters>::schema,
                        headers: &first_value!($($headers,)? [],),
                        body: $crate::openapi::Media::of::<Self::Body>(),
                        body_optional: first_value!($($body_optional,)? false,),
                        answer: $crate::openapi::Media::of::<Self::Answer>(),
                        status: &first_value!($($status,)? [200],),
                        other: &[$($(($other_status, $crate::openapi::Media::of::<$other>())),+)?],
                        errors: &first_value!($($errors,)? [],),
                        public: matches!($crate::Role::$role, $crate::Role::Anyone),
                    },
                };
            }
        )+

        pub const GROUP: $crate::Group = $crate::Group {
            title: $title,
            operations: &[$(<$name as $crate::Route>::OPERATION),+],
            #[cfg(feature = "openapi")]
            answers: ANSWERS,
        };
    };
}

/// The JSON answers of a module, and their parts. A missing field is read as its default, because an older node may
/// not have the field yet.
macro_rules! answers {
    ($($(#[$meta:meta])* pub struct $name:ident $fields:tt)*) => {
        $(json_type! { #[serde(default)] $(#[$meta])* pub struct $name $fields })*

        #[cfg(feature = "openapi")]
        pub(crate) const ANSWERS: &[$crate::openapi::Sample] =
            &[$((stringify!($name), || serde_json::json!($name::default()))),*];
    };
}

/// JSON bodies of requests. An unknown field is an error.
macro_rules! requests {
    ($($(#[$meta:meta])* pub struct $name:ident $fields:tt)+) => {
        $(json_type! { #[serde(deny_unknown_fields)] $(#[$meta])* pub struct $name $fields })+
    };
}

/// JSON bodies of protocols that others define. An unknown field is ignored.
macro_rules! foreign {
    ($($(#[$meta:meta])* pub struct $name:ident $fields:tt)+) => {
        $(json_type! { $(#[$meta])* pub struct $name $fields })+
    };
}

/// The parameters of queries, one field for each.
macro_rules! queries {
    ($($(#[$meta:meta])* pub struct $name:ident $fields:tt)+) => {$(
        #[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        $(#[$meta])*
        pub struct $name $fields

        impl $crate::Parameters for $name {
            fn names() -> &'static [&'static str] {
                $crate::frame::parameters::field_names::<Self>()
            }

            #[cfg(feature = "openapi")]
            fn schema(schemas: &mut $crate::openapi::Schemas) -> serde_json::Value {
                schemas.inline::<Self>()
            }
        }
    )+};
}

/// Enums whose variants are words in JSON.
macro_rules! choices {
    ($($(#[$meta:meta])* pub enum $name:ident $variants:tt)+) => {$(
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(rename_all = "snake_case")]
        $(#[$meta])*
        pub enum $name $variants
    )+};
}

/// Answers that have one of several forms. Reading always gives the first form, so a caller that expects another one
/// reads that type itself.
macro_rules! forms {
    ($($(#[$meta:meta])* pub enum $name:ident $variants:tt)+) => {$(
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(untagged)]
        #[allow(clippy::large_enum_variant)]
        $(#[$meta])*
        pub enum $name $variants

        json_content!($name);
    )+};
}

macro_rules! json_type {
    ($(#[$meta:meta])* pub struct $name:ident $fields:tt) => {
        #[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        $(#[$meta])*
        pub struct $name $fields

        json_content!($name);
    };
}

macro_rules! json_content {
    ($name:ident) => {
        impl $crate::Content for $name {
            const MEDIA_TYPE: Option<&'static str> = Some($crate::frame::content::JSON);

            #[cfg(feature = "openapi")]
            fn schema(schemas: &mut $crate::openapi::Schemas) -> serde_json::Value {
                schemas.reference::<Self>()
            }
        }
    };
}

macro_rules! first_type {
    ($first:ty, $($rest:ty,)*) => {
        $first
    };
}

macro_rules! first_value {
    ($first:expr, $($rest:expr,)*) => {
        $first
    };
}

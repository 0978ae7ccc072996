"""User-defined admission control: webhooks and policies that run before an object is written."""

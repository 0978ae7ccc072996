"""Operations on API objects that several commands share."""

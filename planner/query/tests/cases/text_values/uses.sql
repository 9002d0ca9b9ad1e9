-- Values that a source reads as text: `mood` is an enum, `id` a UUID, `char3` padded text, `wide` a number and `span` an interval.

-- Copies and tests for null are always right.
(span)
span IS NULL
count(span)
s = 'a'
--> accepted, and gives Other
--> accepted
--> accepted
--> accepted

-- Equal values have equal texts.
mood = 'ok'
mood IN ('ok', s)
char3 = 'abc'
id = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'
char3 IS DISTINCT FROM char3
--> accepted
--> accepted
--> accepted
--> accepted
--> accepted

-- Here they may not.
char3 = 'a'
char3 = s
id = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'
id IN ('a0eebc99')
wide <> wide
mood = id
--> refused: Equality of char3
--> refused: Equality of char3
--> refused: Equality of id
--> refused: Equality of id
--> refused: Equality of wide
--> refused: Equality of mood

-- Other tests for equality.
CASE span WHEN '1 day' THEN 1 END
nullif(wide, '1')
count(DISTINCT span)
rank() OVER (PARTITION BY wide)
--> refused: Equality of span
--> refused: Equality of wide
--> refused: Equality of span
--> refused: Equality of wide

-- These have the order of their texts.
id < id
max(char3)
arg_max(mood, id)
--> accepted
--> accepted, and gives Padded(Some(3))
--> accepted, and gives Label

-- These do not.
mood < 'ok'
mood BETWEEN 'ok' AND 'sad'
max(wide)
greatest(span, span)
arg_max(id, mood)
--> refused: Order of mood
--> refused: Order of mood
--> refused: Order of wide
--> refused: Order of span
--> refused: Order of mood

rank() OVER (ORDER BY mood)
array_agg(s ORDER BY mood)
percentile_disc(0.5) WITHIN GROUP (ORDER BY wide)
id > 'A'
--> refused: Order of mood
--> refused: Order of mood
--> refused: Order of wide
--> refused: Equality of id

-- Arguments that are right.
upper(mood)
CAST(wide AS DOUBLE)
rtrim(char3)
trim(char3)
span ->> 'a'
json_valid(span)
--> accepted
--> accepted
--> accepted
--> accepted
--> accepted
--> accepted

-- Arguments that are not.
length(char3)
CAST(char3 AS VARCHAR)
wide + 1
rtrim(char3, 'a')
trim(LEADING 'a' FROM char3)
--> refused: Argument of char3
--> refused: Argument of char3
--> refused: Argument of wide
--> refused: Argument of char3
--> refused: Argument of char3

-- A choice keeps the type.
CASE WHEN n > 1 THEN mood END
coalesce(char3, NULL, 'abc')
coalesce(char3, s)
coalesce(wide, '0')
lag(wide, 2) OVER ()
span -> 'a'
--> accepted, and gives Label
--> accepted, and gives Padded(Some(3))
--> accepted, and gives Padded(None)
--> accepted, and gives Number
--> accepted, and gives Number
--> accepted, and gives Other

-- The database would convert these literals.
coalesce(wide, 0)
coalesce(id, 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11')
--> refused: Argument of wide
--> refused: Argument of id

-- Lists and structs.
array_agg(mood)
array_agg(wide)
[id]
t.inner_span
t['inner_span']
get_field(t, 'inner_span')
--> accepted, and gives Label
--> accepted, and gives Other
--> accepted, and gives Other
--> accepted, and gives Other
--> accepted, and gives Other
--> accepted, and gives Other

-- Table functions and their options.
-- with: tables

FROM read_csv_auto('a'), parquet_scan('b'), read_json('c'), read_ndjson('d'), tumble('e', INTERVAL '1 hour'), range(3)
--> table at 1:6: ["a"] {"format":"csv"}
--> table at 1:26: ["b"] {"format":"parquet"}
--> table at 1:45: ["c"] {"format":"ndjson"}
--> table at 1:61: ["d"] {"format":"ndjson"}
--> table at 1:79: ["e"]
--> table at 1:111: range()

FROM read_csv('a', DELIM = '\t', skip := 2, nullstr = ['NA'], filename = true, compression = gzip, footer_lines = 1)
--> table at 1:6: ["a"] {"format":"csv","delimiter":"\t","skipLines":2,"nullValues":["NA"],"pathColumn":"filename","compression":"gzip","footerLines":1}

FROM read_csv('a', auto_detect = true, ignore_errors = false, encoding = 'latin-1', new_line = '\r', dateformat = '%d/%m/%Y')
--> table at 1:6: ["a"] {"format":"csv","encoding":"latin1","lineEnds":"cr","dateOrder":"dmy"}

FROM read_json('a', format = 'array', ignore_errors = true, union_by_name = true)
--> table at 1:6: ["a"] {"format":"ndjson","multiline":true,"ignore_errors":true}

FROM read_csv('a', header = true, columns = {'zip': 'VARCHAR', 'price': 'DECIMAL', 't': 'TIMESTAMP'})
--> table at 1:6: ["a"] {"format":"csv","header":false,"names":["zip","price","t"],"types":{"column1":"string","column2":"decimal(18, 3)","column3":"timestamp_local"},"skipLines":1}

FROM read_csv('a', true)
--> error[unsupported]: the option `true` is not supported
--> help: write name = value

FROM read_csv('a', skip = 1 + 1)
--> error[unsupported] at 1:20: `skip = 1 + 1` is not supported
--> help: give a constant

FROM read_csv('a', all_varchar = true)
--> table at 1:6: ["a"] {"format":"csv","allVarchar":true}

FROM read_csv('a', path = 'b')
--> error[unsupported] at 1:20: `path = 'b'` is not supported
--> help: remove it

FROM read_csv('a', dateformat = '%b %d')
--> error[unsupported] at 1:20: `dateformat = '%b %d'` is not supported
--> help: read the column with types = {'day': 'VARCHAR'}, and convert it with strptime(day, '…')

FROM read_csv('a', types = {'zip': 'WORD'})
--> error[unsupported] at 1:20: `types = {'zip': 'WORD'}` is not supported
--> help: give each column a type of SQL, as in {'zip': 'VARCHAR', 'price': 'DECIMAL(9, 2)'}

FROM read_csv('a', names = ['k'])
--> error[unsupported] at 1:20: this combination of options is not supported
--> help: say whether the file has a header too: add header = true or header = false

FROM read_csv('a', header = false, types = {'zip': 'VARCHAR'})
--> error[unsupported] at 1:36: this combination of options is not supported
--> help: without a header, the columns are those of `names`, or column0, column1 and so on

FROM read_xlsx('a')
--> error[unsupported] at 1:6: this call of `read_xlsx` is not supported
--> help: write a table, 'path', read_csv('path'), tumble(table, INTERVAL '1 hour'), or range(1, 10)

FROM iceberg_scan('a')
--> error[unsupported] at 1:6: this call of `iceberg_scan` is not supported
--> help: write a manifest with an `iceberg` source and a `sql` step, as in docs/tasks/iceberg.md

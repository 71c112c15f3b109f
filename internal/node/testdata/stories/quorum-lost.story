# One of two voters is lost for good while the other is off.
seed 1
machines 2
span 3m
0s boot m00
2s boot m01
10s window m00 1m
30s promote m00 m01
35s crash m01
36s destroy m00
1m boot m01
2m recover m01

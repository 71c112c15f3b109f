# A recovered fleet is lost too. Another member recovers it under the same epoch number.
seed 1
machines 4
span 4m
0s boot m00
2s boot m01
2s boot m02
20s approve m00 m01
21s approve m00 m02
40s destroy m00
41s crash m02
1m20s recover m01
1m30s boot m03
2m approve m01 m03
2m10s destroy m01
2m11s destroy m03
2m20s boot m02
3m20s recover m02
